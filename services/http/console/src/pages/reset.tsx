// The dialog that moves a group, a queue or a sink to an offset or a time.
import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { request } from "../lib/api";
import { count, counted, numbers, sentence } from "../lib/format";
import type { NewOffset, NewOffsets } from "../lib/types";
import { PreviewDialog } from "../ui/dialog";
import { Field, type Values } from "../ui/fields";
import { Card, Notice, Prose } from "../ui/layout";
import { type Column, figure, Table, text } from "../ui/table";

const TARGETS = {
  earliest: "The earliest offset",
  latest: "The latest offset",
  timestamp: "A point in time",
  offset: "An offset",
  shift: "The current offset ± N",
};

function effect({ repeated, skipped }: NewOffset): string {
  if (repeated) return `Reads ${count(repeated)} again`;
  if (skipped) return `Skips ${count(skipped)}`;
  return repeated == null ? "First offset" : "Unchanged";
}

const PREVIEW: Column<NewOffset>[] = [
  text("Topic", (it) => it.topic),
  figure("Partition", (it) => it.partition),
  figure("Current", (it) => it.current),
  figure("New", (it) => it.offset),
  figure("Effect", effect),
];

function show({ offsets, obstacle }: NewOffsets) {
  return (
    <>
      {obstacle && (
        <Notice tone="warn">
          <Prose text={sentence(obstacle)} />
        </Notice>
      )}
      <Card>
        <Table name="preview" rows={offsets} columns={PREVIEW} />
      </Card>
    </>
  );
}

interface Props {
  name: string;
  /** The group's or the sink's path under `api`. */
  path: string;
  topics: string[];
  only?: { topic: string; partition: number };
  children?: Children;
}

export function ResetDialog({ name, path, topics, only, children }: Props) {
  const [target, setTarget] = useState("earliest");
  const plan = async (values: Values) => {
    const value = target === "timestamp" ? String(Date.parse(values("value"))) : values("value");
    const planned = await request<NewOffsets>("POST", `${path}/offsets/plan`, {
      topic: values("topic") || null,
      partitions: values("partitions") ? numbers(values("partitions")) : null,
      to: value ? { [target]: value } : target,
    });
    if (planned.offsets.length === 0) throw new Error("there is no offset in these partitions");
    return planned;
  };
  const apply = async ({ offsets }: NewOffsets) => {
    await request("PUT", `${path}/offsets`, { offsets });
    return `Reset ${counted(offsets.length, "offset")}`;
  };
  const choices = { "": "All topics", ...Object.fromEntries(topics.map((it) => [it, it])) };
  return (
    <PreviewDialog
      title={`Reset the offsets of ${name}`}
      submit="Reset"
      danger
      plan={plan}
      apply={apply}
      show={show}
    >
      {children}
      <div class="fields">
        <Field label="Topic" name="topic" options={choices} initial={only?.topic ?? ""} />
        <Field
          label="Partitions"
          name="partitions"
          placeholder="All, or a list such as 0, 2"
          initial={only?.partition.toString()}
        />
      </div>
      <div class="fields">
        <Field label="Move to" name="target" options={TARGETS} onChange={setTarget} />
        {target === "timestamp" && (
          <Field label="Local time" name="value" type="datetime-local" required />
        )}
        {target === "offset" && <Field label="Offset" name="value" required />}
        {target === "shift" && <Field label="Shift by" name="value" placeholder="-100" required />}
      </div>
    </PreviewDialog>
  );
}
