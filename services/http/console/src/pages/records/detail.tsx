// One whole record, decoded or as bytes.
import { Binary, Download, Pencil, Repeat } from "lucide-preact";
import { useMemo, useState } from "preact/hooks";
import { session, useResource } from "../../lib/api";
import { bytes, sentence, time } from "../../lib/format";
import { indent } from "../../lib/json";
import { query, url, useParams } from "../../lib/router";
import type { Record as KafkaRecord, RecordData } from "../../lib/types";
import { CopyButton, Json } from "../../ui/code";
import { Action } from "../../ui/dialog";
import { Badge, Card, Loaded, Notice, Page } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { ProduceDialog } from "./produce";
import { ResendDialog } from "./resend";
import { FORMAT_KEYS, pick } from "./search";

const MAX_DUMP_BYTES = 65_536;

interface Props {
  topic: string;
  partition: number | string;
  offset: string;
}

export function isJson(data: RecordData): boolean {
  return ["json", "avro", "protobuf", "jsonschema", "internal"].includes(data.format);
}

function hexDump(base64: string): string {
  const all = atob(base64);
  const hex = (value: number, width: number) => value.toString(16).padStart(width, "0");
  const lines = (all.slice(0, MAX_DUMP_BYTES).match(/.{1,16}/gs) ?? []).map((line, index) => {
    const codes = [...line].map((byte) => hex(byte.charCodeAt(0), 2)).join(" ");
    return `${hex(index * 16, 4)}  ${codes.padEnd(47)}  ${line.replace(/[^ -~]/g, ".")}`;
  });
  if (all.length > MAX_DUMP_BYTES) lines.push(`… and ${bytes(all.length - MAX_DUMP_BYTES)} more`);
  return lines.join("\n");
}

function Payload({ title, data }: { title: string; data?: RecordData | null }) {
  const [raw, setRaw] = useState(false);
  const body = useMemo(() => {
    if (!data) return <i class="muted">null</i>;
    if (raw) return hexDump(data.base64 ?? "");
    return isJson(data) ? <Json text={indent(data.text)} /> : data.text;
  }, [data, raw]);
  const tools = data && (
    <>
      <Badge tone="info">
        {data.format}
        {data.schema_id !== undefined && `, schema ${data.schema_id}`}
      </Badge>
      <small>{bytes(data.size)}</small>
      <button type="button" class="button" aria-pressed={raw} onClick={() => setRaw(!raw)}>
        <Binary />
        Bytes
      </button>
      <CopyButton text={data.text} />
      {session.value?.export && (
        <a
          class="button"
          aria-label="Download"
          title="Download the bytes"
          download={`${title.toLowerCase()}.bin`}
          href={`data:application/octet-stream;base64,${data.base64}`}
        >
          <Download />
        </a>
      )}
    </>
  );
  return (
    <Card title={title} actions={tools}>
      {data?.error && <Notice tone="warn">{sentence(data.error)}</Notice>}
      <pre>{body}</pre>
    </Card>
  );
}

const HEADERS: Column<KafkaRecord["headers"][number]>[] = [
  { title: "Header", cell: (it) => it.name, class: "mono" },
  { title: "Value", cell: (it) => it.value?.text ?? <i class="muted">null</i>, class: "mono" },
];

export function RecordDetail({ topic, partition, offset }: Props) {
  const path = url`api/topics/${topic}/partitions/${partition}/records/${offset}`;
  const found = useResource<KafkaRecord>(path + query(pick(useParams(), FORMAT_KEYS)), 0);
  return (
    <Loaded from={found}>
      {(record) => (
        <div class="record">
          <Payload title="Value" data={record.value} />
          <div class="stack">
            <Payload title="Key" data={record.key} />
            {record.headers.length > 0 && (
              <Card>
                <Table name="headers" rows={record.headers} columns={HEADERS} />
              </Card>
            )}
            <div class="actions">
              <small title={String(record.timestamp)}>{time(record.timestamp)}</small>
              <Action label="Edit a copy" icon={Pencil}>
                <ProduceDialog topic={topic} original={record} />
              </Action>
              <Action label="Resend" icon={Repeat}>
                <ResendDialog topic={topic} params={{}} chosen={[record]} example={record} />
              </Action>
            </div>
          </div>
        </div>
      )}
    </Loaded>
  );
}

export function RecordPage(props: Props) {
  const { topic, partition, offset } = props;
  return (
    <Page
      title={`Partition ${partition}, offset ${offset}`}
      trail={[
        ["Topics", "#/topics"],
        [topic, url`#/topics/${topic}`],
      ]}
    >
      <RecordDetail {...props} />
    </Page>
  );
}
