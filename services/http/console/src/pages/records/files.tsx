// The dialogs that import and export files.
import { useEffect, useMemo } from "preact/hooks";
import { request, send } from "../../lib/api";
import { bytes, counted, sentence } from "../../lib/format";
import { type Params, query, url } from "../../lib/router";
import type { Record as KafkaRecord } from "../../lib/types";
import { FormDialog } from "../../ui/dialog";
import { Check, Field, ignoring, type Values } from "../../ui/fields";
import { sameRecords } from "./search";

const IMPORT_FORMATS = {
  "": "Detected",
  csv: "A table (csv)",
  records: "An export (records)",
  values: "JSON Lines (values)",
  "json-array": "A JSON array (json-array)",
};

/** The controls of the import have the names of the API's parameters. */
const IMPORT_OPTIONS = [
  "key_field",
  "header_line",
  "encoding",
  "date_format",
  "decimal_comma",
  "keep_partitions",
  "keep_timestamps",
];

export function ImportDialog({ topic }: { topic: string }) {
  const run = async (values: Values, form: HTMLFormElement) => {
    const file = new FormData(form).get("file") as File;
    const options = {
      format: values("format") || (/\.[ct]sv$/i.test(file.name) ? "csv" : "jsonl"),
      ...Object.fromEntries(IMPORT_OPTIONS.map((name) => [name, values(name)])),
      ...ignoring(values),
    };
    const { written, notes = [] } = await request<{ written: number; notes?: string[] }>(
      "POST",
      url`api/topics/${topic}/import` + query(options),
      file,
    );
    return [`Imported ${counted(written, "record")}.`, ...notes.map(sentence)].join(" ");
  };
  return (
    <FormDialog title={`Import into ${topic}`} submit="Import" run={run}>
      <Field
        label="File"
        name="file"
        type="file"
        hint="An export, JSON Lines, a JSON array, or a CSV table. If the topic has a schema, the values are encoded with it."
        required
      />
      <div class="fields">
        <Field label="Format" name="format" options={IMPORT_FORMATS} />
        <Field label="Key field" name="key_field" placeholder="None" />
        <Field label="Encoding" name="encoding" placeholder="UTF-8" />
      </div>
      <div class="fields">
        <Field label="Header line" name="header_line" type="number" placeholder="Detected" />
        <Field
          label="Date format"
          name="date_format"
          placeholder="%Y-%m-%d"
          hint="For a table and a schema, such as %d.%m.%Y."
        />
      </div>
      <div>
        <Check label="The table has decimal commas, as in 1.234,50" name="decimal_comma" />
        <Check label="Keep the partitions" name="keep_partitions" />
        <Check
          label="Keep the timestamps, by which retention deletes records"
          name="keep_timestamps"
        />
      </div>
    </FormDialog>
  );
}

interface ExportProps {
  topic: string;
  params: Params;
  /** Empty for all records that match. */
  chosen: KafkaRecord[];
  /** The cursor of the listed page, which leaves out what has arrived since. */
  snapshot: string;
}

export function ExportDialog({ topic, params, chosen, snapshot }: ExportProps) {
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);
  const run = async (values: Values) => {
    const [format, limit] = [values("format"), values("limit")];
    const selection = limit
      ? { order: "newest", ...params, limit, cursor: snapshot }
      : sameRecords(params);
    const listed = params.order === "oldest" ? chosen : chosen.toReversed();
    const records = listed.map((it) => `${it.partition}.${it.offset}`).join("_");
    const path = url`api/topics/${topic}/export` + query({ ...selection, records, format });
    // A link would not tell whether the download has failed. A browser keeps a large blob on disk.
    const file = await (await send("GET", path, undefined, closed.signal)).blob().catch(() => {
      throw new Error("the export broke off, so nothing was saved; the node's log may say why");
    });
    const href = URL.createObjectURL(file);
    Object.assign(document.createElement("a"), { href, download: `${topic}.${format}` }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
    return `Exported ${bytes(file.size)}`;
  };
  return (
    <FormDialog
      title={`Export ${chosen.length ? counted(chosen.length, "record") : "the records that match"}`}
      submit="Export"
      safe
      run={run}
    >
      <div class="fields">
        <Field
          label="Format"
          name="format"
          options={{ jsonl: "JSON Lines (exact)", csv: "CSV (for spreadsheets)" }}
        />
        {chosen.length === 0 && (
          <Field
            label="At most"
            name="limit"
            type="number"
            placeholder="All records"
            hint="The first ones of the list, in its order."
          />
        )}
      </div>
    </FormDialog>
  );
}
