// The dialog that deletes the oldest records of a topic, or all.
import { useState } from "preact/hooks";
import { request } from "../lib/api";
import { bytes, counted, sentence } from "../lib/format";
import { query, url } from "../lib/router";
import type { TrimPlan, TrimRequest } from "../lib/types";
import { PreviewDialog } from "../ui/dialog";
import { Field, ignoring, type Values } from "../ui/fields";
import { Card, Notice, Prose } from "../ui/layout";
import { amount, type Column, figure, Table, text } from "../ui/table";

const SCOPES = {
  all: "All records",
  time: "Those before a time",
  offset: "Those before an offset",
};

const PREVIEW: Column<TrimPlan["partitions"][number]>[] = [
  text("Partition", (it) => it.partition),
  figure("Start offset", (it) => it.start),
  figure("New start offset", (it) => it.new_start),
  amount("Frees", (it) => it.freed_bytes, bytes),
];

function show({ records = 0, partitions, warnings = [] }: TrimPlan) {
  return (
    <>
      <Notice tone="warn">
        <p>This deletes {counted(records, "record")} for good.</p>
        {warnings.map((it) => (
          <p key={it}>
            <Prose text={sentence(it)} />
          </p>
        ))}
      </Notice>
      <Card>
        <Table name="preview" rows={partitions} columns={PREVIEW} />
      </Card>
    </>
  );
}

export function TrimDialog({ topic }: { topic: string }) {
  const [scope, setScope] = useState("all");
  const path = url`api/topics/${topic}/trim`;
  const plan = async (values: Values) => {
    const body: TrimRequest = {
      partition: values("partition") ? Number(values("partition")) : null,
      offset: scope === "offset" ? values("offset") : null,
      before: scope === "time" ? Date.parse(values("time")) : null,
    };
    const planned = await request<TrimPlan>("POST", `${path}/plan${query(ignoring(values))}`, body);
    if (planned.records === 0) throw new Error("there is no such record to delete");
    return planned;
  };
  const apply = async (planned: TrimPlan, values: Values) => {
    await request("POST", path + query(ignoring(values)), planned);
    return `Deleted ${counted(planned.records ?? 0, "record")}`;
  };
  return (
    <PreviewDialog
      title={`Delete records of ${topic}`}
      submit="Delete records"
      danger
      typed={topic}
      plan={plan}
      show={show}
      apply={apply}
    >
      <p>The search has no effect on this. The topic and its settings stay.</p>
      <div class="fields">
        <Field label="Delete" name="scope" options={SCOPES} onChange={setScope} />
        {scope === "time" && (
          <Field label="Local time" name="time" type="datetime-local" required />
        )}
        {scope === "offset" && <Field label="Offset" name="offset" required />}
        <Field label="Partition" name="partition" type="number" placeholder="All" />
      </div>
    </PreviewDialog>
  );
}
