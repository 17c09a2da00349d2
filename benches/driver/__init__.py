"""The program behind benches/compare.

`cli` lists the benchmarks. Each is a function that takes a `run.Run`, which starts its brokers
(`cluster`), alternates and repeats its measurements, and writes its result file. `usage` reads the
kernel's counters, and `tools` builds or downloads programs. `footprint` samples the soak's cluster,
and `disks` makes file systems. The other modules, except `tests`, are benchmarks.

`matrix` leaves its turns to `ottla bench compare`, which must work without Python. The others take
theirs in `run.Run.turns`, because they measure Python functions, and any released binary may be
given with --ottla. Both are tested against src/compare/steal_cases.json, so that they count the
same runs.
"""
