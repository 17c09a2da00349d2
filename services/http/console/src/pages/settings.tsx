// The settings of a topic or a broker.
import { request, useResource } from "../lib/api";
import { bytes, duration, UNKNOWN } from "../lib/format";
import { useParams } from "../lib/router";
import type { Setting } from "../lib/types";
import { Change } from "../ui/dialog";
import { Field } from "../ui/fields";
import { Badge, Card, Loaded, Notice, Prose } from "../ui/layout";
import { actions, type Column, Table, Toggle, text } from "../ui/table";

const SOURCES: Record<string, string> = {
  DYNAMIC_TOPIC_CONFIG: "Topic",
  DYNAMIC_BROKER_CONFIG: "Broker",
  DYNAMIC_DEFAULT_BROKER_CONFIG: "Cluster",
  STATIC_BROKER_CONFIG: "Startup",
};

function inUnits({ name, value }: Setting): string {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 1000) return "";
  if (name.endsWith(".ms")) return `(${duration(number / 1000)})`;
  return name.endsWith(".bytes") ? `(${bytes(number)})` : "";
}

function Edit({ setting, path, own }: { setting: Setting; path: string; own: string }) {
  const { name, value, description, sensitive } = setting;
  const danger = /retention|cleanup\.policy|unclean/.test(name);
  const warning = danger && (
    <Notice tone="warn">A change of this setting can delete records for good.</Notice>
  );
  const set = (to: string | null) => request("PATCH", path, { [name]: to });
  return (
    <>
      {setting.source === own && (
        <Change
          label="Reset"
          title={`Reset ${name}?`}
          danger={danger}
          run={() => set(null)}
          done={`Reset ${name}`}
        >
          <p>The default applies again.</p>
          {warning}
        </Change>
      )}
      <Change
        label="Edit"
        submit="Save"
        title={name}
        danger={danger}
        run={(values) => set(values("value"))}
        done={`Changed ${name}`}
      >
        <Field
          label="Value"
          name="value"
          initial={value ?? ""}
          type={sensitive ? "password" : "text"}
          required={sensitive}
          hint={<Prose text={description} />}
        />
        {warning}
      </Change>
    </>
  );
}

/** `own` is the source of the values that were set on this very resource. */
export function Settings({ path, own }: { path: string; own: string }) {
  const settings = useResource<Setting[]>(path, 30_000);
  const { changed } = useParams();
  const columns: Column<Setting>[] = [
    text(
      "Setting",
      (it) => it.name,
      (it) => (
        <>
          <span class="name">{it.name}</span>
          <small class="description">
            <Prose text={it.description} />
          </small>
        </>
      ),
    ),
    text(
      "Value",
      (it) => it.value,
      (it) => (
        <div class="setting-value">
          <span class="mono">{it.sensitive ? "(hidden)" : it.value || UNKNOWN}</span>{" "}
          <small>{inUnits(it)}</small>
        </div>
      ),
    ),
    text(
      "Source",
      (it) => SOURCES[it.source],
      (it) =>
        SOURCES[it.source] ? (
          <Badge tone="info">{SOURCES[it.source]}</Badge>
        ) : (
          <Badge>Default</Badge>
        ),
    ),
    actions((it) => !it.read_only && <Edit setting={it} path={path} own={own} />),
  ];
  return (
    <Card>
      <Loaded from={settings}>
        {(rows) => (
          <Table
            name="settings"
            filter
            rows={rows.filter((it) => !changed || SOURCES[it.source])}
            columns={columns}
            tools={<Toggle param="changed" label="Hide defaults" />}
          />
        )}
      </Loaded>
    </Card>
  );
}
