// A table that filters, sorts and pages in the browser, and keeps that state in the URL.
import { ArrowDown, ArrowUp, ChevronLeft, ChevronRight, Search } from "lucide-preact";
import type { ComponentChildren as Children } from "preact";
import { count, UNKNOWN } from "../lib/format";
import { setParams, useParams } from "../lib/router";
import { Empty } from "./layout";

const PAGE_ROWS = 50;
const collator = new Intl.Collator("en", { numeric: true });
type Value = string | number | null | undefined;

export interface Column<T> {
  title: string;
  /** What the column is sorted and filtered by, and shows by default. */
  value?: (row: T) => Value;
  cell?: (row: T) => Children;
  class?: string;
}

export function text<T>(
  title: string,
  value: (row: T) => Value,
  cell?: (row: T) => Children,
): Column<T> {
  return { title, value, cell };
}

export function figure<T>(
  title: string,
  value: (row: T) => Value,
  cell?: (row: T) => Children,
): Column<T> {
  return { title, value, cell, class: "number" };
}

export function amount<T>(
  title: string,
  value: (row: T) => number | null | undefined,
  format: (value?: number | null) => string = count,
): Column<T> {
  return figure(title, value, (row) => format(value(row)));
}

export function link<T>(
  title: string,
  value: (row: T) => string,
  href: (row: T) => string,
): Column<T> {
  return text(title, value, (row) => (
    <a class="name" href={href(row)}>
      {value(row)}
    </a>
  ));
}

export function actions<T>(cell: (row: T) => Children): Column<T> {
  return { title: "", cell, class: "row-actions" };
}

function compare(one: Value, other: Value): number {
  if (typeof one !== "string" && typeof other !== "string") return (one ?? -1) - (other ?? -1);
  return collator.compare(String(one ?? ""), String(other ?? ""));
}

export function SearchBox(props: {
  label: string;
  value: string;
  onInput: (text: string) => void;
}) {
  return (
    <label class="search">
      <Search />
      <input
        type="search"
        aria-label={props.label}
        placeholder={props.label}
        value={props.value}
        onInput={(event) => props.onInput(event.currentTarget.value)}
      />
      <kbd>/</kbd>
    </label>
  );
}

/** A checkbox for a parameter of the URL. */
export function Toggle({ param, label }: { param: string; label: string }) {
  const isOn = Boolean(useParams()[param]);
  return (
    <label class="check">
      <input
        type="checkbox"
        checked={isOn}
        onChange={() => setParams({ [param]: isOn ? "" : "true" })}
      />
      {label}
    </label>
  );
}

interface Props<T> {
  /** What the rows are, in the plural. It also names the URL's parameters. */
  name: string;
  rows: T[];
  columns: Column<NoInfer<T>>[];
  filter?: boolean;
  tools?: Children;
  empty?: Children;
}

export function Table<T>({ name, rows, columns, filter, tools, empty }: Props<T>) {
  const [sortKey, pageKey] = [`${name}.sort`, `${name}.page`];
  const { [name]: needle = "", [sortKey]: sort = "", [pageKey]: wanted } = useParams();
  const matches = (value: Value) =>
    typeof value === "string" && value.toLowerCase().includes(needle.toLowerCase());
  const found = rows.filter(
    (row) => !filter || !needle || columns.some((it) => matches(it.value?.(row))),
  );
  const by = columns.find((it) => it.title === sort.replace(/^-/, ""))?.value;
  if (by) found.sort((one, other) => compare(by(one), by(other)) * (sort.startsWith("-") ? -1 : 1));
  const pages = Math.ceil(found.length / PAGE_ROWS);
  const page = Math.max(1, Math.min(Number(wanted) || 1, pages));
  const turn = (step: number) => setParams({ [pageKey]: String(page + step) });
  return (
    <>
      {filter && (rows.length > 0 || tools) && (
        <div class="toolbar">
          <SearchBox
            label={`Filter ${name}`}
            value={needle}
            onInput={(typed) => setParams({ [name]: typed, [pageKey]: "" })}
          />
          {tools}
          <span class="actions muted">
            {count(found.length)} of {count(rows.length)}
          </span>
        </div>
      )}
      {rows.length === 0 && (empty ?? <Empty title={`No ${name}`} />)}
      {rows.length > 0 && found.length === 0 && (
        <Empty icon={Search} title={`No ${name} match “${needle}”`} />
      )}
      {found.length > 0 && (
        <div class="scroll">
          <table class="stacking" aria-label={name}>
            <thead>
              <tr>
                {columns.map((column) => (
                  <Heading key={column.title} column={column} sort={sort} param={sortKey} />
                ))}
              </tr>
            </thead>
            <tbody>
              {found.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS).map((row, index) => (
                <tr key={index}>
                  {columns.map((it) => (
                    <td key={it.title} class={it.class} data-label={it.title || undefined}>
                      {it.cell ? it.cell(row) : (it.value?.(row) ?? UNKNOWN)}
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {pages > 1 && (
        <footer class="card-foot">
          Page {page} of {pages}
          <div class="actions">
            <button type="button" class="button" disabled={page === 1} onClick={() => turn(-1)}>
              <ChevronLeft />
              Previous
            </button>
            <button type="button" class="button" disabled={page === pages} onClick={() => turn(1)}>
              Next
              <ChevronRight />
            </button>
          </div>
        </footer>
      )}
    </>
  );
}

function Heading<T>({ column, sort, param }: { column: Column<T>; sort: string; param: string }) {
  const [up, down] = [column.title, `-${column.title}`];
  if (!column.value)
    return (
      <th class={column.class} aria-label={up || "Actions"}>
        {up}
      </th>
    );
  const [first, second] = column.class === "number" ? [down, up] : [up, down];
  return (
    <th
      class={column.class}
      aria-sort={sort === up ? "ascending" : sort === down ? "descending" : undefined}
    >
      <button type="button" onClick={() => setParams({ [param]: sort === first ? second : first })}>
        {up}
        {sort === up && <ArrowUp />}
        {sort === down && <ArrowDown />}
      </button>
    </th>
  );
}
