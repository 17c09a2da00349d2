// The building blocks of a page.
import {
  ChevronRight,
  CircleAlert,
  Inbox,
  Info,
  Lock,
  type LucideIcon,
  TriangleAlert,
} from "lucide-preact";
import { type ComponentChildren as Children, Fragment } from "preact";
import { useEffect } from "preact/hooks";
import type { Resource } from "../lib/api";
import { capital, sentence, time } from "../lib/format";

export type Tone = "good" | "warn" | "bad" | "info" | "plain";
export type Link = [label: string, href: string];

export function Page(props: {
  title: string;
  trail?: Link[];
  badge?: Children;
  actions?: Children;
  children: Children;
}) {
  useEffect(() => {
    document.title = `${props.title} · Ottla`;
  }, [props.title]);
  return (
    <>
      <header class="page-head">
        {props.trail?.map(([label, href]) => (
          <Fragment key={href}>
            <a class="crumb" href={href}>
              {label}
            </a>
            <ChevronRight />
          </Fragment>
        ))}
        <h1>{props.title}</h1>
        {props.badge}
        <div class="actions">{props.actions}</div>
      </header>
      {props.children}
    </>
  );
}

export function Card(props: { title?: string; actions?: Children; children: Children }) {
  return (
    <section class="card" aria-label={props.title}>
      {props.title && (
        <header class="card-head">
          <h2>{props.title}</h2>
          <div class="actions">{props.actions}</div>
        </header>
      )}
      {props.children}
    </section>
  );
}

export function Stats({ of }: { of: Record<string, Children> }) {
  return (
    <dl class="card stats">
      {Object.entries(of).map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Tabs(props: { base: string; tabs: string[]; current: string }) {
  return (
    <nav class="tabs" aria-label="Sections">
      {props.tabs.map((tab) => (
        <a key={tab} href={`${props.base}/${tab}`} aria-current={tab === props.current && "page"}>
          {capital(tab)}
        </a>
      ))}
    </nav>
  );
}

export function Badge({ tone = "plain", children }: { tone?: Tone; children: Children }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

const TONES: [Tone, RegExp][] = [
  ["good", /^(healthy|up|stable|running|mirroring|ongoing|allow)$/i],
  ["bad", /^(unavailable|fenced|unreachable|failed|hanging|offline|deny)$/i],
  [
    "warn",
    /^(degraded|restarting|unassigned|prepar|completing|reconciling|assigning|notready|under)/i,
  ],
];

/** The state of a node, group, transaction or connector. */
export function State({ of }: { of: string }) {
  const tone = TONES.find(([, pattern]) => pattern.test(of))?.[0];
  return (
    <Badge tone={tone}>
      <i class="dot" />
      {capital(of.replace(/([a-z])([A-Z])/g, "$1 $2").toLowerCase())}
    </Badge>
  );
}

export function Notice({ tone, children }: { tone: "info" | "warn" | "bad"; children: Children }) {
  const Icon = { info: Info, warn: TriangleAlert, bad: CircleAlert }[tone];
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon />
      <div>{children}</div>
    </div>
  );
}

export function Empty({
  icon: Icon = Inbox,
  ...props
}: {
  icon?: LucideIcon;
  title: string;
  command?: string;
  children?: Children;
}) {
  return (
    <div class="empty">
      <Icon />
      <strong>{props.title}</strong>
      {props.children && <p>{props.children}</p>}
      {props.command && <code>{props.command}</code>}
    </div>
  );
}

/** A message of the server, whose commands are in backticks. */
export function Prose({ text }: { text: string }) {
  return (
    <>
      {text.split("`").map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}
    </>
  );
}

/** Shows a resource's data, and says so if that is missing or out of date. */
export function Loaded<T>({
  from,
  children,
}: {
  from: Resource<T>;
  children: (data: T) => Children;
}) {
  const { data, error, loadedAt } = from;
  if (data !== undefined) {
    return (
      <>
        {error && (
          <Notice tone="warn">
            <strong>Stale data from {time(loadedAt).slice(0, 19)}.</strong>{" "}
            {sentence(error.message)}
          </Notice>
        )}
        {children(data)}
      </>
    );
  }
  if (!error) return <div class="skeleton" role="progressbar" aria-label="Loading" />;
  if (error.status === 403)
    return (
      <Empty icon={Lock} title="No access">
        {sentence(error.message)}
      </Empty>
    );
  if (error.status === 404) return <Empty title="Not found">{sentence(error.message)}</Empty>;
  return <Notice tone="bad">{sentence(error.message)}</Notice>;
}
