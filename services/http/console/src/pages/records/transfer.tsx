// The dialogs that resend, import and export records.
import { useState } from "preact/hooks";
import { asError, request } from "../../lib/api";
import { count, counted } from "../../lib/format";
import { type Params, query, url } from "../../lib/router";
import type { Record as KafkaRecord, Resent } from "../../lib/types";
import { FormDialog, PreviewDialog } from "../../ui/dialog";
import { Check, Field, type Values } from "../../ui/fields";
import { Notice } from "../../ui/layout";

/** Copies go oldest first. A start offset selects other records in that order, so it keeps the page's. */
function sameRecords(params: Params): Params {
  return params.offset ? { order: "newest", ...params } : params;
}

const WHY_SKIPPED =
  "Resend returns only the dead letters of consumers and connectors, and none to internal topics. " +
  "For those of a queue, use Redrive on its group's page.";

interface ResendProps {
  topic: string;
  params: Params;
  /** Empty for all records that match. */
  chosen: KafkaRecord[];
  example?: KafkaRecord;
}

export function ResendDialog({ topic, params, chosen, example }: ResendProps) {
  const isDeadLetter = example?.headers.some((it) => /(errors?|original)[.-]topic$/.test(it.name));
  const [target, setTarget] = useState(isDeadLetter ? "origin" : "topic");
  const send = (body: object, cursor = "") =>
    request<Resent>(
      "POST",
      url`api/topics/${topic}/resend` + query({ ...sameRecords(params), cursor }),
      body,
    );
  const plan = async (values: Values) => {
    const records = chosen.length
      ? chosen.map(({ partition, offset }) => ({ partition, offset }))
      : undefined;
    const body =
      target === "origin" ? { records, dead_letters: true } : { records, to: values("to") };
    const preview = await send({ ...body, dry_run: true });
    if (preview.skipped && !preview.written && !preview.cursor)
      throw new Error(`no record can be resent. ${WHY_SKIPPED}`);
    return { body, ...preview };
  };
  const apply = async ({ body }: { body: object }, form: HTMLFormElement) => {
    let [written, cursor] = [0, ""];
    do {
      const step = await send(body, cursor).catch((thrown) => {
        throw new Error(
          asError(thrown).message + (written ? ` (after ${counted(written, "record")})` : ""),
        );
      });
      [written, cursor] = [written + step.written, step.cursor ?? ""];
    } while (cursor && form.isConnected);
    return `${cursor ? "Stopped after" : "Resent"} ${counted(written, "record")}`;
  };
  const show = ({ topics, skipped, cursor }: Resent) => (
    <Notice tone="info">
      {Object.entries(topics).map(([name, total]) => (
        <p key={name}>
          {cursor && "At least "}
          {counted(total, "record")} to <strong>{name}</strong>
        </p>
      ))}
      {skipped > 0 && (
        <p>
          {count(skipped)} cannot be resent and will be skipped. {WHY_SKIPPED}
        </p>
      )}
      {sameRecords(params).order === "newest" && <p>They are sent newest first, as listed.</p>}
      <p>The originals stay, so resending twice makes two copies.</p>
    </Notice>
  );
  return (
    <PreviewDialog<Resent & { body: object }>
      title={`Resend ${chosen.length ? counted(chosen.length, "record") : "all records that match"}`}
      submit="Resend"
      plan={plan}
      show={show}
      apply={apply}
    >
      <div class="fields">
        <Field
          label="Destination"
          name="target"
          initial={target}
          onChange={setTarget}
          options={{ topic: "A topic", origin: "Each dead letter's original topic" }}
        />
        {target === "topic" && <Field label="Topic" name="to" initial={topic} required />}
      </div>
    </PreviewDialog>
  );
}

export function ImportDialog({ topic }: { topic: string }) {
  const run = async (values: Values, form: HTMLFormElement) => {
    const file = new FormData(form).get("file") as File;
    const options = {
      format: /\.[ct]sv$/i.test(file.name) ? "csv" : "jsonl",
      key_field: values("key"),
      header_line: values("header"),
      encoding: values("encoding"),
      use_schema: values("schema") || "false",
      keep_partitions: values("partitions") || "false",
      keep_timestamps: values("timestamps") || "false",
    };
    const result = await request<{ written: number; notes?: string[] }>(
      "POST",
      url`api/topics/${topic}/import` + query(options),
      file,
    );
    const imported = `Imported ${counted(result.written, "record")}`;
    return result.notes ? `${imported}. ${result.notes.join(" ")}` : imported;
  };
  return (
    <FormDialog title={`Import into ${topic}`} submit="Import" run={run}>
      <Field
        label="File"
        name="file"
        type="file"
        hint="An export, or a CSV table, whose rows become JSON objects."
        required
      />
      <div class="fields">
        <Field label="Key column" name="key" placeholder="None" />
        <Field label="Header line" name="header" type="number" placeholder="Detected" />
        <Field label="Encoding" name="encoding" placeholder="UTF-8" />
      </div>
      <Check label="Encode the values with the topic's latest schema" name="schema" />
      <Check label="Keep the partitions" name="partitions" />
      <Check label="Keep the timestamps, by which retention deletes records" name="timestamps" />
    </FormDialog>
  );
}

export function ExportDialog({ topic, params }: { topic: string; params: Params }) {
  const run = async (values: Values) => {
    const href =
      url`api/topics/${topic}/export` +
      query({ ...sameRecords(params), format: values("format"), limit: values("limit") });
    Object.assign(document.createElement("a"), { href, download: "" }).click();
    return "Started the download";
  };
  return (
    <FormDialog title="Export the records that match" submit="Export" run={run}>
      <div class="fields">
        <Field
          label="Format"
          name="format"
          options={{ jsonl: "JSON Lines (exact)", csv: "CSV (for spreadsheets)" }}
        />
        <Field label="At most" name="limit" type="number" placeholder="All records" />
      </div>
    </FormDialog>
  );
}
