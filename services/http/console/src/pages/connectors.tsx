// Connectors, through Kafka Connect's routes.
import { Cable, Pause, Pencil, Play, Plus, RotateCw, Square, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { request, useResource } from "../lib/api";
import { capital, count, names, pairs, sum } from "../lib/format";
import { ADMINISTER } from "../lib/rights";
import { navigate, url, useParams } from "../lib/router";
import { Action, Change, FormDialog } from "../ui/dialog";
import { Field, type Values } from "../ui/fields";
import { Badge, Card, Empty, Loaded, Notice, Page, Prose, State } from "../ui/layout";
import { amount, type Column, link, Table, text } from "../ui/table";
import { type ConnectorOffsets, Offsets } from "./connector-offsets";

type Config = Record<string, string>;

interface Task {
  id: number;
  state: string;
  worker_id: string;
  trace?: string;
  warning?: string;
  records?: number;
  skipped?: number;
  retries?: number;
  progress?: { label: string; done: number; total: number };
}

interface Status {
  name: string;
  type: string;
  connector: { state: string; trace?: string };
  tasks: Task[];
}

interface Connector {
  status: Status;
  info: { config: Config };
}

interface Setting {
  name: string;
  type: string;
  required: boolean;
  default_value: string | null;
  documentation: string;
}

function shortName(className = ""): string {
  return className.slice(className.lastIndexOf(".") + 1);
}

/** A connector counts as running while its tasks retry, which the list should not hide. */
function stateOf({ connector, tasks }: Status): string {
  return connector.state === "RUNNING"
    ? (tasks.find((it) => it.state !== "RUNNING") ?? connector).state
    : connector.state;
}

/** Reads `name=value` lines, a JSON configuration, or the body of a request that creates one. */
function parseConfig(typed: string): Config {
  if (!typed.trim().startsWith("{"))
    return Object.fromEntries(pairs(typed.replace(/^\s*#.*/gm, "")));
  const parsed = JSON.parse(typed.trim());
  return parsed.config ?? parsed;
}

function CreateDialog() {
  const plugins = useResource<{ class: string; type: string }[]>("connector-plugins", 0);
  const [chosen = plugins.data?.[0]?.class, choose] = useState<string>();
  const all =
    useResource<Setting[]>(chosen && url`connector-plugins/${chosen}/config`, 0).data ?? [];
  const settings = all.filter((it) => !["name", "connector.class", "topics"].includes(it.name));
  const isBasic = (it: Setting) =>
    it.required || /^(file|(database|connection)\.(user|password))$/.test(it.name);
  const isSink = plugins.data?.find((it) => it.class === chosen)?.type === "sink";
  const field = (it: Setting) => (
    <Field
      key={it.name}
      label={it.name}
      name={it.name}
      type={it.type === "PASSWORD" ? "password" : "text"}
      placeholder={it.default_value ?? ""}
      hint={<Prose text={it.documentation} />}
    />
  );
  const run = async (values: Values) => {
    const given = ["topics", ...settings.map((it) => it.name)]
      .map((name) => [name, values(name)])
      .filter(([, value]) => value);
    const name = values("name").trim();
    const config = {
      "connector.class": chosen,
      ...Object.fromEntries(given),
      ...parseConfig(values("pasted")),
      name,
    };
    // Offsets outlive their connector, and would make this one skip what that one has read.
    await request("POST", "connectors", { name, config, initial_state: "STOPPED" });
    const path = url`connectors/${name}`;
    const inherits = await request<ConnectorOffsets>("GET", `${path}/offsets`).then(
      (it) => it.offsets.length > 0,
      // Its tasks report why the offsets cannot be read.
      () => false,
    );
    if (!inherits) await request("PUT", `${path}/resume`);
    navigate(`#/${path}${inherits ? "?inherits=true" : ""}`);
    return inherits ? "Created the connector, and left it stopped" : "Created the connector";
  };
  return (
    <FormDialog title="Create a connector" submit="Create" run={run}>
      <div class="fields">
        <Field label="Name" name="name" required />
        <Loaded from={plugins}>
          {(found) => (
            <Field
              label="Class"
              name="connector.class"
              onChange={choose}
              options={Object.fromEntries(
                found.map((it) => [
                  it.class,
                  `${shortName(it.class)} (${it.class.split(".", 2).join(".")})`,
                ]),
              )}
            />
          )}
        </Loaded>
      </div>
      {isSink && (
        <Field label="topics" name="topics" hint="The topics to read, separated by commas." />
      )}
      {settings.filter(isBasic).map(field)}
      <details>
        <summary>Optional settings</summary>
        <div class="stack">{settings.filter((it) => !isBasic(it)).map(field)}</div>
      </details>
      <Field
        label="Further configuration"
        name="pasted"
        rows={4}
        hint="JSON or name=value lines, which override the fields above. You can paste an existing configuration."
      />
    </FormDialog>
  );
}

const CONNECTORS: Column<Connector>[] = [
  link(
    "Connector",
    (it) => it.status.name,
    (it) => url`#/connectors/${it.status.name}`,
  ),
  text(
    "State",
    (it) => stateOf(it.status),
    ({ status }) => (
      <>
        <State of={stateOf(status)} />{" "}
        {status.tasks.some((it) => it.warning) && <Badge tone="warn">Warning</Badge>}
      </>
    ),
  ),
  text("Type", (it) => capital(it.status.type)),
  text("Class", (it) => shortName(it.info.config["connector.class"])),
  amount("Tasks", (it) => it.status.tasks.length),
  amount("Records", (it) => sum(it.status.tasks.map((task) => task.records ?? 0))),
];

const TASKS: Column<Task>[] = [
  text("Task", (it) => it.id),
  text(
    "State",
    (it) => it.state,
    ({ state, progress }) => (
      <>
        <State of={state} />
        {progress && (
          <>
            {" "}
            <progress value={progress.done} max={progress.total || progress.done * 2} />{" "}
            {progress.label}: {count(progress.done)}
            {progress.total > 0 && ` of about ${count(progress.total)}`}
          </>
        )}
      </>
    ),
  ),
  text("Worker", (it) => it.worker_id),
  amount("Records since start", (it) => it.records ?? 0),
  amount("Skipped", (it) => it.skipped ?? 0),
  amount("Retries", (it) => it.retries ?? 0),
];

const CONFIG: Column<[string, string]>[] = [
  text("Setting", ([name]) => name),
  { title: "Value", value: ([, value]) => value, class: "mono" },
];

export function ConnectorsPage() {
  const all = useResource<Record<string, Connector>>("connectors?expand=status&expand=info");
  const none = (
    <Empty
      icon={Cable}
      title="No connectors yet"
      command="ottla connect postgres postgres://user@host/shop"
    >
      Capture the changes of PostgreSQL tables, follow log files, or write topics to a database, a
      file or an HTTP endpoint.
    </Empty>
  );
  return (
    <Page
      title="Connectors"
      actions={
        all.data && (
          <Action label="Create connector" needs={ADMINISTER} icon={Plus} primary>
            <CreateDialog />
          </Action>
        )
      }
    >
      <Card>
        <Loaded from={all}>
          {(found) => (
            <Table
              name="connectors"
              filter
              rows={Object.values(found)}
              columns={CONNECTORS}
              empty={none}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function Controls({ status: { name, connector } }: { status: Status }) {
  const send = (method: string, action: string) => () =>
    request(method, url`connectors/${name}` + action);
  const remove = async (values: Values) => {
    if (values("offsets") === "delete") {
      await send("PUT", "/stop")();
      await send("DELETE", "/resources")();
      await send("DELETE", "/offsets")();
    }
    await send("DELETE", "")();
  };
  return (
    <>
      <Change
        label="Delete"
        needs={ADMINISTER}
        icon={Trash2}
        title={`Delete ${name}?`}
        danger
        typed={name}
        run={remove}
        done="Deleted the connector"
        next="#/connectors"
      >
        <p>Its configuration is deleted for good. Its topics stay.</p>
        <Field
          label="Its offsets and PostgreSQL replication slot"
          name="offsets"
          options={{ keep: "Keep them", delete: "Delete them" }}
          hint="If they are kept, a new connector with this name continues where this one has stopped, and the slot holds WAL until then."
        />
      </Change>
      <Change
        label="Restart"
        needs={ADMINISTER}
        icon={RotateCw}
        title={`Restart ${name}?`}
        run={send("POST", "/restart?includeTasks=true")}
        done="Restarting the connector"
      >
        <p>Its tasks start again from their committed offsets.</p>
      </Change>
      {connector.state !== "STOPPED" && (
        <Change
          label="Stop"
          needs={ADMINISTER}
          icon={Square}
          title={`Stop ${name}?`}
          run={send("PUT", "/stop")}
          done="Stopping the connector"
        >
          <p>Its tasks are removed until it is resumed. Its offsets stay.</p>
        </Change>
      )}
      {["PAUSED", "STOPPED"].includes(connector.state) ? (
        <Change
          label="Resume"
          needs={ADMINISTER}
          icon={Play}
          primary
          title={`Resume ${name}?`}
          run={send("PUT", "/resume")}
          done="Resuming the connector"
        >
          <p>It continues from its committed offsets.</p>
        </Change>
      ) : (
        <Change
          label="Pause"
          needs={ADMINISTER}
          icon={Pause}
          title={`Pause ${name}?`}
          run={send("PUT", "/pause")}
          done="Pausing the connector"
        >
          <p>It moves no records until it is resumed.</p>
        </Change>
      )}
    </>
  );
}

export function ConnectorPage({ name }: { name: string }) {
  const path = url`connectors/${name}`;
  const status = useResource<Status>(`${path}/status`, 2000);
  const config = useResource<Config>(`${path}/config`);
  const { inherits } = useParams();
  const topics =
    Object.values(useResource<Record<string, { topics: string[] }>>(`${path}/topics`).data ?? {})[0]
      ?.topics ?? [];
  const edit = (
    <Change
      label="Edit"
      needs={ADMINISTER}
      submit="Save"
      icon={Pencil}
      title={`Configure ${name}`}
      run={(values) => request("PUT", `${path}/config`, parseConfig(values("config")))}
      done="Changed the configuration"
    >
      <Field
        label="Configuration"
        name="config"
        rows={16}
        initial={JSON.stringify(config.data, null, 2)}
        hint="A masked secret keeps its value. Saving restarts the tasks."
      />
    </Change>
  );
  return (
    <Page
      title={name}
      trail={[["Connectors", "#/connectors"]]}
      badge={status.data && <State of={stateOf(status.data)} />}
      actions={status.data && <Controls status={status.data} />}
    >
      <Loaded from={status}>
        {({ connector, tasks, type }) => (
          <>
            {inherits && connector.state === "STOPPED" && (
              <Notice tone="warn">
                An earlier connector with this name has left offsets. Resume to continue from them,
                or first {type === "sink" ? "reset" : "delete"} them below.
              </Notice>
            )}
            {[...new Set([connector.trace, ...tasks.flatMap((it) => [it.trace, it.warning])])].map(
              (trace) =>
                trace && (
                  <Notice key={trace} tone={connector.state === "FAILED" ? "bad" : "warn"}>
                    <Prose text={trace} />
                  </Notice>
                ),
            )}
            <Card title="Tasks">
              <Table name="tasks" rows={tasks} columns={TASKS} />
            </Card>
            <Offsets
              key={connector.state}
              name={name}
              isSink={type === "sink"}
              topics={[...topics, ...names(config.data?.topics ?? "")]}
            />
            {topics.length > 0 && (
              <Card>
                <Table
                  name="topics"
                  rows={topics}
                  columns={[
                    link<string>(
                      "Topic",
                      (it) => it,
                      (it) => url`#/topics/${it}`,
                    ),
                  ]}
                />
              </Card>
            )}
            <Card title="Configuration" actions={config.data && edit}>
              <Loaded from={config}>
                {(it) => <Table name="settings" rows={Object.entries(it)} columns={CONFIG} />}
              </Loaded>
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
