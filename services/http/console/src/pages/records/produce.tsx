// The dialog that produces a new record or an edited copy.
import { useState } from "preact/hooks";
import { request, useResource } from "../../lib/api";
import { counted, pairs } from "../../lib/format";
import { indent } from "../../lib/json";
import { url } from "../../lib/router";
import type { Record as KafkaRecord, RecordData, Samples, WrittenRecords } from "../../lib/types";
import { FormDialog, Modal } from "../../ui/dialog";
import { Check, Field, type Values } from "../../ui/fields";
import { Loaded, Notice } from "../../ui/layout";
import { ENCODINGS } from "./search";

const TITLE = "Produce a record";

function encodingOf(data?: RecordData | null): string {
  if (data === null) return "null";
  const format = data?.format ?? "text";
  if (format === "internal") return "json";
  return format in ENCODINGS ? format : "registry";
}

function exactly(data?: RecordData | null) {
  return data && { format: "base64", text: data.base64 };
}

/** What was not edited keeps its bytes, which decoding and a text area may both change. */
function encoded(part: "key" | "value", values: Values, original?: RecordData | null) {
  const [format, text] = [values(`${part}_format`), values(part)];
  if (format === "null" && text) throw new Error(`a null ${part} cannot have a text`);
  if (original && format === encodingOf(original) && text === original.text.replace(/\r\n?/g, "\n"))
    return exactly(original);
  if (format === "null" || (part === "key" && !text)) return null;
  const id = original?.schema_id;
  return {
    format,
    text,
    schema_id: format === "registry" && typeof id === "number" ? id : undefined,
    message: format === "registry" ? original?.message : undefined,
  };
}

interface PartProps {
  label: "Key" | "Value";
  /** Undefined for a new record. */
  original?: RecordData | null;
  /** JSON in the shape of the topic's schema, if it has one. */
  sample?: string | null;
}

function PartFields({ label, original, sample }: PartProps) {
  const name = label.toLowerCase();
  const isValue = label === "Value";
  const usesSample = original === undefined && sample != null;
  const [format, setFormat] = useState(usesSample ? "registry" : encodingOf(original));
  return (
    <>
      <div class="fields lead">
        <Field
          label={label}
          name={name}
          rows={isValue ? 7 : 1}
          initial={usesSample ? (isValue ? indent(sample) : sample) : original?.text}
          placeholder={isValue ? undefined : "None"}
        />
        <Field
          label={`${label} format`}
          name={`${name}_format`}
          options={isValue ? { ...ENCODINGS, null: "Null (tombstone)" } : ENCODINGS}
          initial={format}
          onChange={setFormat}
          hint={format === "registry" && "The JSON is encoded with the topic's schema."}
        />
      </div>
      {sample != null && !["registry", "null"].includes(format) && (
        <Notice tone="warn">
          The topic's {name}s have a schema. A {name} in another format stops the consumers that
          expect it.
        </Notice>
      )}
    </>
  );
}

export function ProduceDialog({ topic, original }: { topic: string; original?: KafkaRecord }) {
  const samples = useResource<Samples>(url`api/topics/${topic}/samples`, 0);
  const kept = original?.headers.map(({ name, value }) => ({ name, value: exactly(value) })) ?? [];
  const run = async (values: Values) => {
    const added = pairs(values("headers")).map(([name, value]) => ({ name, value }));
    const record = {
      partition: values("partition") ? Number(values("partition")) : undefined,
      key: encoded("key", values, original?.key),
      value: encoded("value", values, original?.value),
      headers: [...(values("keep") ? kept : []), ...added],
    };
    const [written] = (
      await request<WrittenRecords>("POST", url`api/topics/${values("topic")}/records`, {
        records: [record],
      })
    ).records;
    if (!written || "error" in written) throw new Error(written?.error);
    return `Wrote offset ${written.offset} of partition ${written.partition}`;
  };
  if (!samples.data && !samples.error)
    return (
      <Modal title={TITLE}>
        <Loaded from={samples}>{() => null}</Loaded>
      </Modal>
    );
  return (
    <FormDialog title={TITLE} submit="Produce" run={run}>
      {samples.error && !original && (
        <Notice tone="warn">
          Cannot tell whether the topic has a schema: {samples.error.message}
        </Notice>
      )}
      <PartFields label="Key" original={original?.key} sample={samples.data?.key} />
      <PartFields label="Value" original={original?.value} sample={samples.data?.value} />
      <div class="fields lead">
        <Field label="Topic" name="topic" initial={topic} required />
        <Field label="Partition" name="partition" type="number" placeholder="By key" />
      </div>
      <Field label="Headers" name="headers" rows={2} placeholder="name=value" />
      {kept.length > 0 && (
        <Check
          label={`Keep the original's ${counted(kept.length, "header")}`}
          name="keep"
          initial
        />
      )}
    </FormDialog>
  );
}
