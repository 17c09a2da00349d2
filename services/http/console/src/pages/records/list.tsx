// The records of a topic: the pages of a search, or a live tail.
import {
  ChevronDown,
  ChevronRight,
  Download,
  Link,
  Pause,
  Play,
  Radio,
  Repeat,
  Search,
  Upload,
} from "lucide-preact";
import { Fragment } from "preact";
import { useEffect, useState } from "preact/hooks";
import { asError, request, session, useResource } from "../../lib/api";
import { bytes, count, counted, sentence, time, UNKNOWN } from "../../lib/format";
import { type Params, query, url, useParams } from "../../lib/router";
import type { Record as KafkaRecord, RecordData, RecordPage } from "../../lib/types";
import { Json } from "../../ui/code";
import { Action } from "../../ui/dialog";
import { Badge, Card, Empty, Loaded, Notice } from "../../ui/layout";
import { ChooseColumns, cell, useColumns } from "./columns";
import { isJson, RecordDetail } from "./detail";
import { ExportDialog, ImportDialog } from "./files";
import { ResendDialog } from "./resend";
import { FORMAT_KEYS, pick, SEARCH_KEYS, SearchForm, searchLink, TAIL_KEYS } from "./search";

const MAX_TAIL_ROWS = 100;
const TAIL_REDRAW_MS = 300;
const PREVIEW_CHARS = 240;

interface Props {
  topic: string;
  params: Params;
}

function idOf(record: KafkaRecord): string {
  return `${record.partition}/${record.offset}`;
}

function toggled(ids: string[], id: string): string[] {
  return ids.includes(id) ? ids.filter((it) => it !== id) : [...ids, id];
}

function Preview({ data }: { data?: RecordData | null }) {
  if (!data?.text) return <i class="muted">{data ? "empty" : "null"}</i>;
  const start = data.text.slice(0, PREVIEW_CHARS);
  return (
    <>
      {data.error && <Badge tone="warn">not decoded</Badge>}
      {isJson(data) ? <Json text={start} /> : start}
    </>
  );
}

interface RowsProps extends Props {
  records: KafkaRecord[];
  selected?: string[];
  onSelect?: (ids: string[]) => void;
  onOpen?: () => void;
}

function Rows({ topic, params, records, selected, onSelect, onOpen }: RowsProps) {
  const [open, setOpen] = useState<string[]>([]);
  const columns = useColumns(records);
  const formats = query(pick(params, FORMAT_KEYS));
  const row = (record: KafkaRecord, id: string) => (
    <Fragment key={id}>
      <tr>
        {selected && (
          <td>
            <input
              type="checkbox"
              aria-label={`Select record ${id}`}
              checked={selected.includes(id)}
              onChange={() => onSelect?.(toggled(selected, id))}
            />
          </td>
        )}
        <td class="muted record-time">{time(record.timestamp)}</td>
        <td class="number" data-label="Partition">
          {record.partition}
        </td>
        <td class="number" data-label="Offset">
          {record.offset}
        </td>
        <td class="mono record-key" data-label="Key">
          <Preview data={record.key} />
        </td>
        {columns.map((it) => (
          <td key={it} class="record-field" data-label={it} title={cell(record, it)}>
            {cell(record, it)?.slice(0, PREVIEW_CHARS) ?? UNKNOWN}
          </td>
        ))}
        <td class="mono record-value">
          <button
            type="button"
            aria-expanded={open.includes(id)}
            onClick={() => {
              setOpen(toggled(open, id));
              onOpen?.();
            }}
          >
            {open.includes(id) ? <ChevronDown /> : <ChevronRight />} <Preview data={record.value} />
          </button>
        </td>
        <td>
          <a
            href={url`#/topics/${topic}/records/` + id + formats}
            aria-label={`Link to record ${id}`}
          >
            <Link />
          </a>
        </td>
      </tr>
      {open.includes(id) && (
        <tr>
          <td class="expanded" colSpan={7 + columns.length}>
            <RecordDetail topic={topic} partition={record.partition} offset={record.offset} />
          </td>
        </tr>
      )}
    </Fragment>
  );
  return (
    <div class="scroll">
      <table class="records stacking" aria-label="records">
        <thead>
          <tr>
            {selected && <th aria-label="Selected" />}
            <th>Time</th>
            <th class="number">Partition</th>
            <th class="number">Offset</th>
            <th>Key</th>
            {columns.map((it) => (
              <th key={it}>{it}</th>
            ))}
            <th>Value</th>
            <th aria-label="Link" />
          </tr>
        </thead>
        <tbody>{records.map((record) => row(record, idOf(record)))}</tbody>
      </table>
    </div>
  );
}

function Results({ topic, params, cursor }: Props & { cursor: string }) {
  const found = useResource<RecordPage>(
    url`api/topics/${topic}/records` + query({ ...params, cursor }),
    0,
  );
  const [selected, select] = useState<string[]>([]);
  const { read_only, export: mayExport } = session.value ?? {};
  const chosen = found.data?.records.filter((it) => selected.includes(idOf(it))) ?? [];
  const none =
    query(params) || cursor ? (
      <Empty icon={Search} title="No records found" />
    ) : (
      <Empty title="No records yet">
        Produce a record, import a file, or choose Live to wait for one.
      </Empty>
    );
  return (
    <Loaded from={found}>
      {(page) => {
        const next = page.cursor && searchLink({ ...params, cursor: page.cursor });
        return (
          <>
            <div class="toolbar summary">
              <small>
                {counted(page.records.length, "record")} · searched {count(page.scanned)} (
                {bytes(page.scanned_bytes)}) in {count(page.elapsed_ms)} ms, at{" "}
                {time(found.loadedAt).slice(11, 19)}
              </small>
              <div class="actions">
                <ChooseColumns records={page.records} />
                {page.records.length > 0 && (
                  <Action
                    label={chosen.length ? `Resend ${chosen.length}` : "Resend all"}
                    icon={Repeat}
                  >
                    <ResendDialog
                      topic={topic}
                      params={params}
                      chosen={chosen}
                      example={chosen[0] ?? page.records[0]}
                    />
                  </Action>
                )}

                <Action label="Import" needs={["topic", "Write"]} icon={Upload}>
                  <ImportDialog topic={topic} />
                </Action>
                {mayExport && (
                  <Action
                    label={chosen.length ? `Export ${chosen.length}` : "Export"}
                    icon={Download}
                    safe
                  >
                    <ExportDialog
                      topic={topic}
                      params={params}
                      chosen={chosen}
                      snapshot={page.snapshot}
                    />
                  </Action>
                )}
              </div>
            </div>
            {page.warnings.map((it) => (
              <Notice key={it} tone="warn">
                {sentence(it)}
              </Notice>
            ))}
            {page.stopped === "timeout" && next && (
              <Notice tone="info">
                The search reached its time limit before the end of the topic.{" "}
                <a href={next}>Keep searching</a>
              </Notice>
            )}
            {page.records.length ? (
              <Rows
                topic={topic}
                params={params}
                records={page.records}
                selected={read_only && !mayExport ? undefined : selected}
                onSelect={select}
              />
            ) : (
              none
            )}
            {(next || cursor) && (
              <footer class="card-foot">
                <div class="actions">
                  {cursor && (
                    <a class="button" href={searchLink(params)}>
                      First page
                    </a>
                  )}
                  {next && (
                    <a class="button" href={next}>
                      {params.order === "oldest" ? "Newer" : "Older"}
                      <ChevronRight />
                    </a>
                  )}
                </div>
              </footer>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

function useTail(topic: string, search: string) {
  const [state, setState] = useState({
    records: [] as KafkaRecord[],
    received: 0,
    connected: false,
    error: "",
  });
  useEffect(() => {
    const update = (change: Partial<typeof state>) => setState((old) => ({ ...old, ...change }));
    const source = new EventSource(url`api/topics/${topic}/tail` + search);
    const pending: string[] = [];
    let received = 0;
    source.addEventListener("ready", () => update({ connected: true, error: "" }));
    source.addEventListener("failure", (event) =>
      update({ error: JSON.parse(event.data).message }),
    );
    source.onmessage = (event) => {
      received += 1;
      if (pending.unshift(event.data) > MAX_TAIL_ROWS) pending.pop();
    };
    source.onerror = () => {
      update({ connected: false });
      if (source.readyState !== EventSource.CLOSED) return;
      // An event source hides why it was refused. A search is refused for most of the same reasons.
      request("GET", url`api/topics/${topic}/records` + search)
        .then(
          () => "the server refused the tail; it may have too many",
          (thrown) => asError(thrown).message,
        )
        .then((error) => update({ error }));
    };
    const timer = setInterval(() => {
      const fresh: KafkaRecord[] = pending.splice(0).map((json) => JSON.parse(json));
      if (fresh.length)
        setState((old) => ({
          ...old,
          received,
          records: [...fresh, ...old.records].slice(0, MAX_TAIL_ROWS),
        }));
    }, TAIL_REDRAW_MS);
    return () => {
      source.close();
      clearInterval(timer);
    };
  }, [topic, search]);
  return state;
}

function Tail({ topic, params }: Props) {
  const { records, received, connected, error } = useTail(topic, query(pick(params, TAIL_KEYS)));
  const [frozen, freeze] = useState<KafkaRecord[]>();
  return (
    <>
      <div class="toolbar summary">
        <Badge tone={connected ? "good" : "warn"}>
          <i class="dot" />
          {connected ? "Listening" : "Not connected"}
        </Badge>
        <small>
          {count(received)} received
          {received > MAX_TAIL_ROWS && `, the latest ${MAX_TAIL_ROWS} shown`}
        </small>
        <button
          type="button"
          class="button actions"
          onClick={() => freeze(frozen ? undefined : records)}
        >
          {frozen ? <Play /> : <Pause />}
          {frozen ? "Follow" : "Hold"}
        </button>
        <ChooseColumns records={records} />
      </div>
      {error && <Notice tone="bad">{sentence(error)}</Notice>}
      {records.length ? (
        <Rows
          topic={topic}
          params={params}
          records={frozen ?? records}
          onOpen={() => freeze(frozen ?? records)}
        />
      ) : (
        <Empty icon={Radio} title="Waiting for new records" />
      )}
    </>
  );
}

export function Records({ topic }: { topic: string }) {
  const all = useParams();
  const props = { topic, params: pick(all, SEARCH_KEYS) };
  const key = query(props.params);
  return (
    <Card>
      <SearchForm {...props} live={Boolean(all.live)} />
      {all.live ? (
        <Tail key={key} {...props} />
      ) : (
        <Results key={key} {...props} cursor={all.cursor ?? ""} />
      )}
    </Card>
  );
}
