// The dialog that produces a new record or an edited copy.
import { useState } from "preact/hooks";
import { request, useResource } from "../../lib/api";
import { pairs } from "../../lib/format";
import { indent } from "../../lib/json";
import { query, url } from "../../lib/router";
import type { Record as KafkaRecord, RecordData, Samples, WrittenRecords } from "../../lib/types";
import { FormDialog, Modal } from "../../ui/dialog";
import { Check, Field, ignoring, type Values } from "../../ui/fields";
import { Loaded } from "../../ui/layout";
import { ENCODINGS } from "./search";

const TITLE = "Produce a record";

/** Undefined for a new record. */
type Original = RecordData | null | undefined;

function encodingOf(data: Original): string {
  if (data === null) return "null";
  const format = data?.format ?? "text";
  if (format === "internal") return "json";
  return format in ENCODINGS ? format : "registry";
}

/** A text area changes line ends by itself. */
function isUnedited(text: string, original: Original): boolean {
  return text === (original?.text ?? "").replace(/\r\n?/g, "\n");
}

/** What was not edited is the original itself, and so keeps its bytes. */
function edited(text: string, format: string, original: Original) {
  if (!original || format !== encodingOf(original)) return { format, text };
  if (isUnedited(text, original)) return original;
  // The server tries the original's schema, and then the topic's latest.
  return format === "registry" && text ? { ...original, text } : { format, text };
}

function keyOf(values: Values, original: Original) {
  const key = edited(values("key"), values("key_format"), original);
  return key === original || key.text ? key : null;
}

function recordValue(values: Values, original: Original) {
  const [text, format] = [values("value"), values("value_format")];
  if (format !== "null") return edited(text, format, original);
  if (text && !isUnedited(text, original)) throw new Error("a null value cannot have a text");
  return null;
}

function headersOf(values: Values, original?: KafkaRecord) {
  const kept = (original?.headers ?? []).flatMap((header, index) => {
    if (values(`remove-${index}`)) return [];
    const [text, old] = [values(`header-${index}`), header.value];
    if (isUnedited(text, old)) return header;
    return { ...header, value: { format: old?.format === "hex" ? "hex" : "text", text } };
  });
  return [...kept, ...pairs(values("headers")).map(([name, value]) => ({ name, value }))];
}

interface PartProps {
  label: "Key" | "Value";
  original: Original;
  /** JSON in the shape of the topic's schema, if it has one. */
  sample?: string | null;
}

function PartFields({ label, original, sample }: PartProps) {
  const name = label.toLowerCase();
  const isValue = label === "Value";
  const usesSample = original === undefined && sample != null;
  return (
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
        initial={usesSample ? "registry" : encodingOf(original)}
        hint={isValue && "If the topic has a schema, JSON is encoded with it."}
      />
    </div>
  );
}

function HeaderFields({ of: headers }: { of: KafkaRecord["headers"] }) {
  return (
    <>
      {headers.map(({ name, value }, index) => (
        <div key={index} class="fields header">
          <Field
            label={`Header ${name}${value?.format === "hex" ? " (hex)" : ""}`}
            name={`header-${index}`}
            rows={1}
            initial={value?.text}
            placeholder={value ? undefined : "null"}
          />
          <Check label="Remove" name={`remove-${index}`} />
        </div>
      ))}
      <Field
        label={headers.length ? "Further headers" : "Headers"}
        name="headers"
        rows={2}
        placeholder="name=value"
      />
    </>
  );
}

export function ProduceDialog({ topic, original }: { topic: string; original?: KafkaRecord }) {
  const samples = useResource<Samples>(original ? undefined : url`api/topics/${topic}/samples`, 0);
  // A copy with the same key must follow its original, whichever partitioner has placed that.
  const homeOf = (values: Values) =>
    original && values("topic").trim() === topic && keyOf(values, original.key) === original.key
      ? original.partition
      : undefined;
  const [home, setHome] = useState(original?.partition);
  const run = async (values: Values) => {
    const record = {
      partition: values("partition") ? Number(values("partition")) : homeOf(values),
      key: keyOf(values, original?.key),
      value: recordValue(values, original?.value),
      headers: headersOf(values, original),
    };
    const path = url`api/topics/${values("topic").trim()}/records` + query(ignoring(values));
    const [written] = (await request<WrittenRecords>("POST", path, { records: [record] })).records;
    if (!written || "error" in written) throw new Error(written?.error);
    const also = written.also?.length
      ? `, and to partition ${written.also.join(" and ")}, which had the key too`
      : "";
    return `Wrote offset ${written.offset} of partition ${written.partition}${also}`;
  };
  if (!original && !samples.data && !samples.error)
    return (
      <Modal title={TITLE}>
        <Loaded from={samples}>{() => null}</Loaded>
      </Modal>
    );
  return (
    <FormDialog title={TITLE} submit="Produce" run={run} onInput={(it) => setHome(homeOf(it))}>
      <PartFields label="Key" original={original?.key} sample={samples.data?.key} />
      <PartFields label="Value" original={original?.value} sample={samples.data?.value} />
      <div class="fields lead">
        <Field label="Topic" name="topic" initial={topic} required />
        <Field
          label="Partition"
          name="partition"
          type="number"
          placeholder={home === undefined ? "By key" : `${home}, as the original`}
        />
      </div>
      <HeaderFields of={original?.headers ?? []} />
    </FormDialog>
  );
}
