// Formats values for people. An unknown value is a dash, never 0.

type Maybe = number | null | undefined;
export const UNKNOWN = "–";
const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

export function count(value: Maybe | bigint): string {
  return value == null ? UNKNOWN : whole.format(value);
}

export function counted(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

export function compact(value: Maybe): string {
  return value == null ? UNKNOWN : short.format(value);
}

function scaled(value: Maybe, units: [number, string][], smallest: string): string {
  if (value == null) return UNKNOWN;
  const [size, unit] = units.find(([size]) => value >= size) ?? [1, smallest];
  return `${Number((value / size).toFixed(value / size < 10 ? 1 : 0))} ${unit}`;
}

export function bytes(value: Maybe): string {
  return scaled(
    value,
    ["TiB", "GiB", "MiB", "KiB"].map((unit, index) => [1024 ** (4 - index), unit]),
    "B",
  );
}

export function duration(seconds: Maybe): string {
  return scaled(
    seconds,
    [
      [86400, "d"],
      [3600, "h"],
      [60, "min"],
    ],
    "s",
  );
}

export function micros(value: number): string {
  return value < 1e6 ? scaled(value, [[1000, "ms"]], "µs") : duration(value / 1e6);
}

/** Local time as `2026-01-31 12:00:00.000`. A timestamp that is no date is shown as it is. */
export function time(ms: Maybe): string {
  if (ms == null || ms < 0) return UNKNOWN;
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.toJSON()?.replace("T", " ").slice(0, -1) ?? String(ms);
}

export function sum(values: Maybe[]): number | null {
  return values.reduce<number | null>(
    (all, one) => (all == null || one == null ? null : all + one),
    0,
  );
}

export function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

const OPENERS = `a an the this these that those it its there no not nothing only some all every each
  if to in on at after without cannot expected invalid unknown still stopped add check choose delete
  give raise remove restart run see set start stop use wait write broker node topic group partition
  subject version schema connector record line offset`.split(/\s+/);

/** Capitalises a message only if it begins with an ordinary word, since a name must keep its case. */
export function sentence(text: string): string {
  return OPENERS.includes(text.split(" ", 1)[0] ?? "") ? capital(text) : text;
}

/** Looks up a name that a user chose, which may be `constructor`. */
export function own<T>(map: Record<string, T> | undefined, name: string): T | undefined {
  return map && Object.hasOwn(map, name) ? map[name] : undefined;
}

/** Parses `name=value` lines. */
export function pairs(text: string): [string, string][] {
  return text
    .split(/\r?\n/)
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf("=");
      if (at < 1) throw new Error(`expected name=value, but found: ${line}`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}

/** Parses a list such as `1, 2`. */
export function numbers(text: string): number[] {
  if (!/^[\d\s,]*$/.test(text)) throw new Error(`expected numbers and commas, but found: ${text}`);
  return text.match(/\d+/g)?.map(Number) ?? [];
}

/** Parses a list such as `orders, payments`. */
export function names(text: string): string[] {
  return text
    .split(",")
    .map((name) => name.trim())
    .filter(Boolean);
}
