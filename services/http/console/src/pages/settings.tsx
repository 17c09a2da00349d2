// The settings of a topic, a group or a broker.
import { request, useResource } from "../lib/api";
import { bytes, micros, sentence, UNKNOWN } from "../lib/format";
import { useParams } from "../lib/router";
import type { Setting } from "../lib/types";
import { Change } from "../ui/dialog";
import { Field } from "../ui/fields";
import { Badge, Card, Loaded, Notice, Prose } from "../ui/layout";
import { actions, type Column, Table, Toggle, text } from "../ui/table";

const SOURCES: Record<string, string> = {
  DYNAMIC_TOPIC_CONFIG: "Topic",
  DYNAMIC_GROUP_CONFIG: "Group",
  DYNAMIC_BROKER_CONFIG: "Broker",
  DYNAMIC_DEFAULT_BROKER_CONFIG: "Cluster",
  STATIC_BROKER_CONFIG: "Startup",
};

/** The source of the values that were set on the resource itself. */
const OWN_SOURCE = {
  topic: "DYNAMIC_TOPIC_CONFIG",
  group: "DYNAMIC_GROUP_CONFIG",
  cluster: "DYNAMIC_BROKER_CONFIG",
};

interface Props {
  path: string;
  scope: keyof typeof OWN_SOURCE;
}

function inUnits({ name, value }: Setting): string {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number <= 0) return "";
  if (name.endsWith(".ms")) return `(${micros(number * 1000)})`;
  return name.endsWith(".bytes") ? `(${bytes(number)})` : "";
}

function unitHint(name: string): string {
  if (name.endsWith(".ms")) return " Write milliseconds, or a duration such as `30m` or `3d`.";
  return name.endsWith(".bytes") ? " Write bytes, or a size such as `500MB` or `2GiB`." : "";
}

function Edit({ setting, path, scope }: Props & { setting: Setting }) {
  const { name, value, description, sensitive, choices } = setting;
  const danger = /retention|cleanup\.policy|unclean/.test(name);
  const warning = danger && (
    <Notice tone="warn">A change of this setting can delete records for good.</Notice>
  );
  const set = (to: string | null) => request("PATCH", path, { [name]: to });
  return (
    <>
      {setting.source === OWN_SOURCE[scope] && (
        <Change
          label="Reset"
          needs={[scope, "AlterConfigs"]}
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
        needs={[scope, "AlterConfigs"]}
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
          options={choices.includes(value ?? "") ? choices : undefined}
          hint={<Prose text={description + unitHint(name)} />}
        />
        {warning}
      </Change>
    </>
  );
}

/** Lists the settings whose names match `only`, with those that Kafka lacks first. */
export function Settings({ path, scope, only = /./ }: Props & { only?: RegExp }) {
  const settings = useResource<Setting[]>(path, 30_000);
  const { changed } = useParams();
  const columns: Column<Setting>[] = [
    text(
      "Setting",
      (it) => it.name,
      (it) => (
        <>
          <span class="name">{it.name}</span> {it.extension && <Badge tone="good">Ottla</Badge>}
          {it.ignored && <Badge tone="warn">No effect</Badge>}
          <small class="description">
            <Prose text={it.ignored ? sentence(it.ignored) : it.description} />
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
    actions((it) => !it.read_only && <Edit setting={it} path={path} scope={scope} />),
  ];
  return (
    <Card>
      <Loaded from={settings}>
        {(rows) => (
          <Table
            name="settings"
            filter
            rows={rows
              .filter(
                (it) => only.test(it.name) && (SOURCES[it.source] || !(changed || it.ignored)),
              )
              .sort((one, other) => Number(other.extension) - Number(one.extension))}
            columns={columns}
            tools={<Toggle param="changed" label="Hide defaults" />}
          />
        )}
      </Loaded>
    </Card>
  );
}
