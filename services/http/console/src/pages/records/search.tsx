// The search form. Its fields are the parameters of both the page's link and the API.
import { Bookmark, Radio, Search, SlidersHorizontal, X } from "lucide-preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { refresh } from "../../lib/api";
import { time } from "../../lib/format";
import { navigate, type Params, route, withParams } from "../../lib/router";
import { persistent, useStore } from "../../lib/store";
import { Action, FormDialog } from "../../ui/dialog";
import { Check, Field, type Values, valuesOf } from "../../ui/fields";

export const ENCODINGS = {
  text: "Text",
  json: "JSON",
  registry: "Schema registry",
  hex: "Hex",
  base64: "Base64",
  int32: "32-bit integer",
  int64: "64-bit integer",
  float: "Float",
  double: "Double",
  uuid: "UUID",
};
const DECODERS = { "": "Automatic", ...ENCODINGS, internal: "Internal topic" };
export const FORMAT_KEYS = ["key_format", "value_format"];
export const TAIL_KEYS = [
  "contains",
  "ignore_case",
  "filter",
  "key",
  "partition",
  "isolation",
  ...FORMAT_KEYS,
];
export const SEARCH_KEYS = [...TAIL_KEYS, "order", "offset", "since", "until", "latest"];

const saved = persistent<{ topic: string; name: string; params: Params }[]>("filters", []);

export function pick(params: Params, keys: string[]): Params {
  return Object.fromEntries(
    keys.map((key) => [key, params[key] ?? ""]).filter(([, value]) => value),
  );
}

/** Copies go oldest first. A start offset selects other records in that order, so it keeps the page's. */
export function sameRecords(params: Params): Params {
  return params.offset ? { order: "newest", ...params } : params;
}

/** The link to another search, which keeps the chosen columns. */
export function searchLink(params: Params): string {
  return withParams({ ...params, columns: route.value.params.columns ?? "" });
}

function read(form: HTMLFormElement): Params {
  const values = valuesOf(form);
  const ms = (name: string) => values(name) && String(Date.parse(values(name)));
  return {
    ...Object.fromEntries(SEARCH_KEYS.map((key) => [key, values(key)])),
    // A control called `contains` would hide that method of its form.
    contains: values("text"),
    ignore_case: values("text") && !values("match_case") ? "true" : "",
    partition: values("partition")
      .replace(/\s*,\s*/g, ",")
      .trim(),
    since: ms("since"),
    until: ms("until"),
  };
}

function Saved({ topic, params }: { topic: string; params: Params }) {
  const mine = useStore(saved).filter((it) => it.topic === topic);
  const without = (name: string) =>
    saved.value.filter((it) => it.topic !== topic || it.name !== name);
  const save = async (values: Values) => {
    saved.set([...without(values("name")), { topic, name: values("name"), params }]);
    return "Saved the filter";
  };
  const isFiltered = Object.keys(params).length > 0;
  return mine.length > 0 || isFiltered ? (
    <div class="toolbar saved">
      {mine.map((it) => (
        <span key={it.name} class="badge info">
          <a href={searchLink(it.params)}>{it.name}</a>
          <button
            type="button"
            aria-label={`Forget ${it.name}`}
            onClick={() => saved.set(without(it.name))}
          >
            <X />
          </button>
        </span>
      ))}
      {isFiltered && (
        <>
          <Action label="Save filter" icon={Bookmark} safe>
            <FormDialog title="Save this filter" submit="Save" run={save}>
              <Field
                label="Name"
                name="name"
                hint="It is kept in this browser. To share it, copy the page's address."
                required
              />
            </FormDialog>
          </Action>
          <a class="button" href={searchLink({})}>
            <X />
            Clear
          </a>
        </>
      )}
    </div>
  ) : null;
}

function Filters({ params }: { params: Params }) {
  const field = (name: string) => ({ name, initial: params[name] ?? "" });
  const moment = (name: string) => ({
    name,
    initial: params[name] && time(Number(params[name])).slice(0, 19),
  });
  return (
    <>
      <div class="wide">
        <Field
          label="CEL expression"
          {...field("filter")}
          placeholder='value.total > 100 && key.startsWith("eu-")'
        />
      </div>
      <Field label="Exact key" {...field("key")} />
      <Field label="Partitions" {...field("partition")} placeholder="All, or 0,2" />
      <Field label="Start at offset" {...field("offset")} />
      <Field label="Since" {...moment("since")} type="datetime-local" />
      <Field label="Until" {...moment("until")} type="datetime-local" />
      <Field label="Key decoder" {...field("key_format")} options={DECODERS} />
      <Field label="Value decoder" {...field("value_format")} options={DECODERS} />
      <div>
        <Check
          label="Match case"
          name="match_case"
          initial={Boolean(params.contains && !params.ignore_case)}
        />
        <Check label="Latest value per key" name="latest" initial={Boolean(params.latest)} />
        <Check
          label="Include uncommitted"
          name="isolation"
          value="read_uncommitted"
          initial={params.isolation === "read_uncommitted"}
        />
      </div>
    </>
  );
}

export function SearchForm({
  topic,
  params,
  live,
}: {
  topic: string;
  params: Params;
  live: boolean;
}) {
  const active = Object.keys(params).filter(
    (key) => !["contains", "ignore_case", "order"].includes(key),
  ).length;
  const [isOpen, setOpen] = useState(active > 0);
  const form = useRef<HTMLFormElement>(null);
  const search = (tail: boolean) => {
    const link = searchLink({ ...(form.current && read(form.current)), live: tail ? "true" : "" });
    if (link === location.hash) refresh();
    else navigate(link);
  };
  // A link may change the parameters. Rebuilding the form instead would lose the focus.
  useLayoutEffect(() => {
    form.current?.reset();
    for (const select of form.current?.querySelectorAll("select") ?? [])
      select.value = params[select.name] ?? "";
  }, [JSON.stringify(params)]);
  return (
    <form
      ref={form}
      onSubmit={(event) => {
        event.preventDefault();
        search(live);
      }}
      onChange={({ target }) =>
        (target as Element).matches("select, [type=checkbox]") && search(live)
      }
    >
      <div class="toolbar">
        <label class="search grow">
          <Search />
          <input
            type="search"
            name="text"
            aria-label="Search records"
            placeholder="Search keys, values and headers"
            defaultValue={params.contains ?? ""}
          />
          <kbd>/</kbd>
        </label>
        <select name="order" aria-label="Order" disabled={live}>
          <option value="">Newest first</option>
          <option value="oldest">Oldest first</option>
        </select>
        <button
          type="button"
          class="button"
          aria-expanded={isOpen}
          onClick={() => setOpen(!isOpen)}
        >
          <SlidersHorizontal />
          Filters{active > 0 && ` (${active})`}
        </button>
        <button type="button" class="button" aria-pressed={live} onClick={() => search(!live)}>
          <Radio />
          Live
        </button>
        <button type="submit" class="button">
          Search
        </button>
      </div>
      <div class="filters" hidden={!isOpen}>
        <Filters params={params} />
      </div>
      <Saved topic={topic} params={params} />
    </form>
  );
}
