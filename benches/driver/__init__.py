"""The program behind benches/compare.

`cli` lists the benchmarks. Each is a function that takes a `run.Run`, which starts its brokers
(`cluster`), alternates and repeats its measurements, and writes its result file. `usage` reads the
kernel's counters, and `tools` builds or downloads programs. `footprint` samples the soak's cluster,
and `disks` makes file systems. `matrix_rows`, `matrix_page` and `charts` serve `matrix`. The other
modules, except `tests`, are benchmarks.
"""
