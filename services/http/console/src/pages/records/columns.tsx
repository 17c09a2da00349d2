// Further columns of the record table: JSON fields, headers, and the error of a dead letter.
import { Columns3 } from "lucide-preact";
import { bytes } from "../../lib/format";
import { fields, unquoted } from "../../lib/json";
import { setParams, useParams } from "../../lib/router";
import type { Record as KafkaRecord } from "../../lib/types";
import { Action, FormDialog } from "../../ui/dialog";
import { Check } from "../../ui/fields";
import { isJson } from "./detail";

const MAX_CHOICES = 200;
const ERROR = "Error";
/** Where consumers, queues, connectors and Spring put the cause of a dead letter. */
const ERROR_HEADERS = [
  "ottla.error.message",
  "__dlq.errors.message",
  "__connect.errors.exception.message",
  "kafka_dlt-exception-message",
];

const parsed = new WeakMap<KafkaRecord, Map<string, string>>();

function errorOf(record: KafkaRecord): string | undefined {
  return record.headers.findLast((it) => ERROR_HEADERS.includes(it.name))?.value?.text;
}

/** All that a record can show in a column, by the column's title. */
function cellsOf(record: KafkaRecord): Map<string, string> {
  const known = parsed.get(record);
  if (known) return known;
  const cells = new Map<string, string>();
  for (const part of ["key", "value"] as const) {
    const data = record[part];
    if (data && isJson(data))
      for (const [path, json] of fields(data.text)) cells.set(`${part}.${path}`, unquoted(json));
  }
  for (const { name, value } of record.headers) cells.set(`headers.${name}`, value?.text ?? "null");
  cells.set("Size", bytes((record.key?.size ?? 0) + (record.value?.size ?? 0)));
  parsed.set(record, cells);
  return cells;
}

export function cell(record: KafkaRecord, column: string): string | undefined {
  return column === ERROR ? errorOf(record) : cellsOf(record).get(column);
}

/** The link has one column on each line, since a name may contain a comma. */
function useChosen(): string[] {
  return useParams().columns?.split("\n").filter(Boolean) ?? [];
}

export function useColumns(records: KafkaRecord[]): string[] {
  return [...(records.some(errorOf) ? [ERROR] : []), ...useChosen()];
}

function ColumnsDialog({ records }: { records: KafkaRecord[] }) {
  const chosen = useChosen();
  const all = new Set([...chosen, ...records.flatMap((it) => [...cellsOf(it).keys()])]);
  const run = async (_: unknown, form: HTMLFormElement) => {
    setParams({ columns: new FormData(form).getAll("columns").join("\n") });
    return "Changed the columns";
  };
  return (
    <FormDialog title="Choose columns" submit="Show" run={run}>
      <fieldset class="choices">
        <legend>Fields and headers of the listed records</legend>
        {[...all].slice(0, MAX_CHOICES).map((it) => (
          <Check key={it} label={it} name="columns" value={it} initial={chosen.includes(it)} />
        ))}
      </fieldset>
    </FormDialog>
  );
}

export function ChooseColumns({ records }: { records: KafkaRecord[] }) {
  return records.length > 0 ? (
    <Action label="Columns" icon={Columns3} safe>
      <ColumnsDialog records={records} />
    </Action>
  ) : null;
}
