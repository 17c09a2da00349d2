// Mirrors of other clusters, and how far each topic is copied.
import { Copy } from "lucide-preact";
import { useResource } from "../lib/api";
import { bytes, count, duration } from "../lib/format";
import { url } from "../lib/router";
import type { Mirror, MirrorTopic } from "../lib/types";
import { Card, Empty, Loaded, Notice, Page, Prose, State, Stats } from "../ui/layout";
import { amount, type Column, link, Table, text } from "../ui/table";

const TONES: Record<string, "bad" | "warn"> = { error: "bad", warning: "warn" };

function progress<T extends Mirror | MirrorTopic>(): Column<T>[] {
  return [
    text(
      "State",
      (it) => it.state,
      (it) => <State of={it.state} />,
    ),
    amount("Lag", (it) => it.lag),
    amount("Behind", (it) => it.lag_seconds, duration),
  ];
}

const MIRRORS: Column<Mirror>[] = [
  link(
    "Mirror",
    (it) => it.name,
    (it) => url`#/mirrors/${it.name}`,
  ),
  text("Source", (it) => it.from),
  ...progress<Mirror>(),
  amount("Topics", (it) => it.topics.length),
  amount("Findings", (it) => it.findings.length),
];

const TOPICS: Column<MirrorTopic>[] = [
  link(
    "Topic",
    (it) => it.name,
    (it) => url`#/topics/${it.name}`,
  ),
  ...progress<MirrorTopic>(),
  amount("Partitions", (it) => it.partitions.length),
];

export function MirrorsPage() {
  const all = useResource<Mirror[]>("api/mirrors");
  const empty = (
    <Empty icon={Copy} title="No mirrors" command="ottla mirror create old --from kafka:9092">
      A mirror copies a live Kafka or Ottla cluster, and keeps every offset.
    </Empty>
  );
  return (
    <Page title="Mirrors">
      <Loaded from={all}>
        {(mirrors) => (
          <Card>
            <Table name="mirrors" rows={mirrors} columns={MIRRORS} empty={empty} />
          </Card>
        )}
      </Loaded>
    </Page>
  );
}

function Details({ mirror }: { mirror: Mirror }) {
  const empty = <Empty title="No topics yet">New topics of the source appear here.</Empty>;
  return (
    <>
      {mirror.findings.map(({ severity, place, what, advice }) => (
        <Notice key={place + what} tone={TONES[severity] ?? "info"}>
          <strong>{place}</strong>: {what}
          <small class="description">
            <Prose text={advice} />
          </small>
        </Notice>
      ))}
      <Stats
        of={{
          Lag: count(mirror.lag),
          Behind: duration(mirror.lag_seconds),
          Groups: count(mirror.groups.length),
          "Age of group offsets": duration(mirror.group_offsets_age_seconds),
          Throttle: mirror.throttle ? `${bytes(mirror.throttle)}/s` : "None",
        }}
      />
      <Card title={`Topics from ${mirror.from}`}>
        <Table name="topics" filter rows={mirror.topics} columns={TOPICS} empty={empty} />
      </Card>
    </>
  );
}

export function MirrorPage({ name }: { name: string }) {
  const all = useResource<Mirror[]>("api/mirrors");
  const mirror = all.data?.find((it) => it.name === name);
  return (
    <Page
      title={name}
      trail={[["Mirrors", "#/mirrors"]]}
      badge={mirror && <State of={mirror.state} />}
    >
      <Loaded from={all}>
        {() => (mirror ? <Details mirror={mirror} /> : <Empty title="Not found" />)}
      </Loaded>
    </Page>
  );
}
