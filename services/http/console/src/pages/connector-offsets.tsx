// The offsets of a connector, from which it continues.
import { RotateCcw } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { ADMINISTER } from "../lib/rights";
import { url } from "../lib/router";
import { Action, Change } from "../ui/dialog";
import { Card, Empty, Loaded } from "../ui/layout";
import { type Column, figure, link, Table, text } from "../ui/table";
import { ResetDialog } from "./reset";

/** A sink's has the three `kafka_` fields. A source chooses its own. */
interface Entry {
  partition: { kafka_topic?: string; kafka_partition?: number };
  offset: { kafka_offset?: number } | null;
}

export interface ConnectorOffsets {
  offsets: Entry[];
}

const OF_SINK: Column<Entry>[] = [
  link(
    "Topic",
    (it) => it.partition.kafka_topic ?? "",
    (it) => url`#/topics/${it.partition.kafka_topic ?? ""}`,
  ),
  text("Partition", (it) => it.partition.kafka_partition),
  figure("Next offset", (it) => it.offset?.kafka_offset),
];

const OF_SOURCE: Column<Entry>[] = [
  { title: "Partition", value: (it) => JSON.stringify(it.partition), class: "mono" },
  { title: "Offset", value: (it) => JSON.stringify(it.offset), class: "mono" },
];

interface Props {
  name: string;
  isSink: boolean;
  /** The topics that it is known to use, in which it may have no offset yet. */
  topics: string[];
}

export function Offsets({ name, isSink, topics }: Props) {
  const path = url`connectors/${name}`;
  const found = useResource<ConnectorOffsets>(`${path}/offsets`);
  const read = found.data?.offsets.flatMap((it) => it.partition.kafka_topic ?? []) ?? [];
  const reset = isSink ? (
    <Action label="Reset offsets" needs={ADMINISTER} icon={RotateCcw}>
      <ResetDialog name={name} path={`api/${path}`} topics={[...topics, ...read]} />
    </Action>
  ) : (
    <Change
      label="Delete offsets"
      needs={ADMINISTER}
      icon={RotateCcw}
      title={`Delete the offsets of ${name}?`}
      danger
      run={() => request("DELETE", `${path}/offsets`)}
      done="Deleted the offsets"
    >
      <p>
        The connector must be stopped. When it is resumed, it reads its source from the beginning,
        and writes those records again.
      </p>
    </Change>
  );
  return (
    <Card title="Offsets" actions={reset}>
      <Loaded from={found}>
        {({ offsets }) => (
          <Table
            name="offsets"
            rows={offsets}
            columns={isSink ? OF_SINK : OF_SOURCE}
            empty={<Empty title="No offsets yet" />}
          />
        )}
      </Loaded>
    </Card>
  );
}
