// The live tree of a broker's actors: its supervisor, the kinds of actors, and the actors.
import { ChevronDown, ChevronRight, Network } from "lucide-preact";
import { useMemo, useRef } from "preact/hooks";
import { type Resource, useResource } from "../lib/api";
import { compact, count, micros, sum, time } from "../lib/format";
import { setParams, url, useParams } from "../lib/router";
import type { Assessment } from "../lib/types";
import { Badge, Card, Loaded, Page, State, Stats } from "../ui/layout";
import { amount, type Column, SearchBox, Table, text } from "../ui/table";

interface Actor {
  name: string;
  core: number;
  running: boolean;
  restarts: number;
  polls: number;
  mailbox_capacity: number;
  mailbox_wait_us: number;
}

interface Kind {
  kind: string;
  running: number;
  restarts: number;
  failed: number;
  polls: number;
  actors: Actor[];
}

interface Failure {
  name: string;
  reason: string;
  time_ms: number;
}

interface Report {
  kinds: Kind[];
  failures: Failure[];
}

type Rate = (of: Actor | Kind) => number | null;

/** About as long as the broker waits for a probe. */
const SLOW_US = 45_000;
const FIGURES = ["Core", "Wakeups/s", "Mailbox wait", "Mailbox capacity", "Restarts"];
const FAILURES: Column<Failure>[] = [
  text("Actor", (it) => it.name),
  text("Reason", (it) => it.reason),
  amount("Time", (it) => it.time_ms, time),
];

/** Wakeups per second since the previous report. */
function useRate({ data, loadedAt = 0 }: Resource<Report>): Rate {
  const last = useRef({ loadedAt, polls: new Map<string, number>() });
  return useMemo(() => {
    const key = (it: Actor | Kind) => ("kind" in it ? it.kind : `${it.core} ${it.name}`);
    const [old, all] = [last.current, data?.kinds.flatMap((kind) => [kind, ...kind.actors])];
    last.current = { loadedAt, polls: new Map(all?.map((it) => [key(it), it.polls])) };
    return (it) => {
      const before = old.polls.get(key(it));
      return before === undefined
        ? null
        : (Math.max(0, it.polls - before) * 1000) / (loadedAt - old.loadedAt);
    };
  }, [data, loadedAt]);
}

function longestWait(actors: Actor[]): number {
  return Math.max(0, ...actors.map((it) => it.mailbox_wait_us));
}

function Figures({ of, rate }: { of: Actor | Kind; rate: Rate }) {
  const wait = longestWait("kind" in of ? of.actors : [of]);
  const cells = [
    "core" in of && of.core,
    compact(rate(of)),
    wait >= SLOW_US ? <Badge tone="warn">≥ {micros(wait)}</Badge> : micros(wait),
    "core" in of && count(of.mailbox_capacity),
    of.restarts ? <Badge tone="warn">{count(of.restarts)}</Badge> : 0,
  ];
  return (
    <>
      {cells.map((cell, index) => (
        <td key={index} class="number" data-label={FIGURES[index]}>
          {cell}
        </td>
      ))}
    </>
  );
}

function Branch({ kind, rate }: { kind: Kind; rate: Rate }) {
  const param = `open.${kind.kind}`;
  const { [param]: opened, contains } = useParams();
  const leaves = (depth: number) =>
    kind.actors
      .toSorted((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }))
      .map((it, index) => (
        <tr key={index}>
          <td class={`depth-${depth}`}>{it.name}</td>
          <td>
            <State of={it.running ? "running" : "restarting"} />
          </td>
          <Figures of={it} rate={rate} />
        </tr>
      ));
  if (kind.running <= 1 && kind.actors.length === 1 && !kind.failed) return <>{leaves(1)}</>;
  const isOpen = Boolean(opened || contains);
  const more = kind.running - kind.actors.length;
  return (
    <>
      <tr>
        <td class="depth-1">
          <button
            type="button"
            class="name"
            aria-expanded={isOpen}
            onClick={() => setParams({ [param]: opened ? "" : "true" })}
          >
            {kind.kind}
            {isOpen ? <ChevronDown /> : <ChevronRight />}
          </button>
        </td>
        <td>
          <Badge tone="good">
            <i class="dot" />
            {count(kind.running)} running
          </Badge>
          {kind.failed > 0 && <Badge tone="bad">{kind.failed} failed</Badge>}
        </td>
        <Figures of={kind} rate={rate} />
      </tr>
      {isOpen && leaves(2)}
      {isOpen && !contains && more > 0 && (
        <tr>
          <td class="depth-2 muted" colSpan={7}>
            {count(more)} quieter ones: filter by name to see them
          </td>
        </tr>
      )}
    </>
  );
}

function Tree({ broker }: { broker: string }) {
  const { contains = "" } = useParams();
  const report = useResource<Report>(url`api/brokers/${broker}/actors?contains=${contains}`, 2000);
  const rate = useRate(report);
  const { kinds, failures = [] } = report.data ?? {};
  const total = (of: (kind: Kind) => number | null) => kinds && sum(kinds.map(of));
  return (
    <>
      <Stats
        of={{
          Actors: count(total((it) => it.running)),
          "Wakeups per second": compact(total(rate)),
          Restarts: count(total((it) => it.restarts)),
          "Failed permanently": count(total((it) => it.failed)),
        }}
      />
      {failures.length > 0 && (
        <Card title="Recent failures">
          <Table name="failures" rows={failures.toReversed()} columns={FAILURES} />
        </Card>
      )}
      <Card>
        <div class="toolbar">
          <SearchBox
            label="Filter actors"
            value={contains}
            onInput={(typed) => setParams({ contains: typed })}
          />
          <small class="actions">
            Mailbox wait: how long an actor takes to get through what is queued for it.
          </small>
        </div>
        <Loaded from={report}>
          {(data) => (
            <div class="scroll">
              <table class="tree stacking" aria-label="actors">
                <thead>
                  <tr>
                    <th>Actor</th>
                    <th>State</th>
                    {FIGURES.map((it) => (
                      <th key={it} class="number">
                        {it}
                      </th>
                    ))}
                  </tr>
                </thead>
                <tbody>
                  <tr>
                    <td class="name" colSpan={7}>
                      <Network /> Supervisor of broker {broker}
                    </td>
                  </tr>
                  {data.kinds
                    .filter((it) => it.actors.length || it.failed)
                    .map((it) => (
                      <Branch key={it.kind} kind={it} rate={rate} />
                    ))}
                </tbody>
              </table>
            </div>
          )}
        </Loaded>
      </Card>
    </>
  );
}

export function ActorsPage({ cluster }: { cluster: Resource<Assessment> }) {
  const brokers = cluster.data?.nodes.filter((it) => it.roles.includes("broker")) ?? [];
  const { broker = String((brokers.find((it) => it.state === "up") ?? brokers[0])?.id) } =
    useParams();
  const choice = (
    <select
      aria-label="Broker"
      value={broker}
      onChange={(event) => setParams({ broker: event.currentTarget.value })}
    >
      {brokers.map(({ id }) => (
        <option key={id} value={id}>
          Broker {id}
        </option>
      ))}
    </select>
  );
  return (
    <Page title="Actors" actions={brokers.length > 1 && choice}>
      <Loaded from={cluster}>{() => <Tree key={broker} broker={broker} />}</Loaded>
    </Page>
  );
}
