// The schema registry, through Confluent's routes.
import { Braces, Plus, Settings2, Trash2 } from "lucide-preact";
import { asError, request, useResource } from "../lib/api";
import { UNKNOWN } from "../lib/format";
import { indent } from "../lib/json";
import { navigate, setParams, url, useParams } from "../lib/router";
import { CopyButton, Diff, Json } from "../ui/code";
import { Change } from "../ui/dialog";
import { Field, type Values } from "../ui/fields";
import { Badge, Card, Empty, Loaded, Page, Stats } from "../ui/layout";
import { type Column, figure, link, Table, text } from "../ui/table";

const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const LEVELS = [
  ...["BACKWARD", "FORWARD", "FULL"].flatMap((it) => [it, `${it}_TRANSITIVE`]),
  "NONE",
];

interface Reference {
  name: string;
  subject: string;
  version: number;
}

interface Version {
  subject: string;
  version: number;
  id: number;
  schemaType?: keyof typeof FORMATS;
  schema: string;
  references?: Reference[];
}

interface Config {
  compatibilityLevel: string;
}

function formatOf(version: Version): string {
  return FORMATS[version.schemaType ?? "AVRO"];
}

function source(version: Version): string {
  return version.schemaType === "PROTOBUF" ? version.schema : indent(version.schema);
}

function Register({ base }: { base?: Version }) {
  const run = async (values: Values) => {
    const subject = base?.subject ?? values("subject").trim();
    const path = url`subjects/${subject}/versions`;
    const earlier = await request<number[]>("GET", path).catch((thrown): number[] => {
      if (asError(thrown).status === 404) return [];
      throw thrown;
    });
    const { version } = await request<Version>("POST", path, {
      schema: values("schema"),
      schemaType: values("format"),
      references: JSON.parse(values("references") || "[]"),
    });
    // The registry responds to a schema that the subject has with that version.
    if (earlier.includes(version))
      throw new Error(
        `nothing was registered: this is already version ${version}, and the latest is still version ${earlier.at(-1)}`,
      );
    navigate(url`#/schemas/${subject}`);
  };
  return (
    <Change
      label={base ? "New version" : "Register schema"}
      submit="Register"
      icon={Plus}
      primary
      title={base ? `New version of ${base.subject}` : "Register a schema"}
      run={run}
      done="Registered the schema"
    >
      <div class="fields">
        {!base && <Field label="Subject" name="subject" placeholder="orders-value" required />}
        <Field label="Format" name="format" options={FORMATS} initial={base?.schemaType} />
      </div>
      <Field label="Schema" name="schema" rows={14} initial={base && source(base)} required />
      <Field
        label="References"
        name="references"
        initial={JSON.stringify(base?.references)}
        placeholder='[{"name": "shop.Address", "subject": "address", "version": 1}]'
      />
    </Change>
  );
}

interface CompatibilityProps {
  path: string;
  title: string;
  /** The level that is set at `path`. It is empty if the default applies, and unknown at first. */
  level?: string;
  hasDefault?: boolean;
}

function Compatibility({ path, title, level, hasDefault }: CompatibilityProps) {
  const run = async (values: Values) => {
    if (values("level")) await request("PUT", path, { compatibility: values("level") });
    else if (level) await request("DELETE", path);
  };
  const levels = Object.fromEntries(LEVELS.map((it) => [it, it]));
  return level !== undefined ? (
    <Change
      label={title}
      submit="Save"
      icon={Settings2}
      title={title}
      run={run}
      done="Changed the compatibility"
    >
      <Field
        label="Level"
        name="level"
        options={hasDefault ? { "": "The default, for all settings", ...levels } : levels}
        initial={level}
        hint="Backward: a new schema reads old records. Forward: the old schema reads new records. Transitive: checked against all versions."
      />
    </Change>
  ) : null;
}

const SUBJECTS: Column<Version>[] = [
  link(
    "Subject",
    (it) => it.subject,
    (it) => url`#/schemas/${it.subject}`,
  ),
  text("Format", formatOf, (it) => <Badge tone="info">{formatOf(it)}</Badge>),
  figure("Latest version", (it) => it.version),
  figure("Schema id", (it) => it.id),
];

const REFERENCES: Column<Reference>[] = [
  text("Name", (it) => it.name),
  link(
    "Subject",
    (it) => it.subject,
    (it) => url`#/schemas/${it.subject}?version=${it.version}`,
  ),
  figure("Version", (it) => it.version),
];

export function SchemasPage() {
  const all = useResource<Version[]>("schemas?latestOnly=true", 15_000);
  const config = useResource<Config>("config", 0).data;
  const address = new URL(".", location.href).href.slice(0, -1);
  const none = (
    <Empty icon={Braces} title="No schemas yet" command={`schema.registry.url=${address}`}>
      Register an Avro, Protobuf or JSON schema here, or point a serializer at this server.
    </Empty>
  );
  return (
    <Page
      title="Schemas"
      actions={
        <>
          <Compatibility
            path="config"
            title="Default compatibility"
            level={config?.compatibilityLevel}
          />
          <Register />
        </>
      }
    >
      <Card>
        <Loaded from={all}>
          {(rows) => <Table name="subjects" filter rows={rows} columns={SUBJECTS} empty={none} />}
        </Loaded>
      </Card>
    </Page>
  );
}

function Definition({ shown }: { shown: Version }) {
  const { compare } = useParams();
  const other = useResource<Version>(
    compare && url`subjects/${shown.subject}/versions/${compare}`,
    0,
  );
  if (compare)
    return <Loaded from={other}>{(old) => <Diff from={source(old)} to={source(shown)} />}</Loaded>;
  return (
    <pre>{shown.schemaType === "PROTOBUF" ? shown.schema : <Json text={source(shown)} />}</pre>
  );
}

export function SubjectPage({ subject }: { subject: string }) {
  const { version = "latest", compare = "" } = useParams();
  const path = url`subjects/${subject}`;
  const versions = useResource<number[]>(`${path}/versions`, 15_000).data?.toReversed() ?? [];
  const loaded = useResource<Version>(path + url`/versions/${version}`, 15_000);
  const config = useResource<Config>(url`config/${subject}?defaultToGlobal=true`, 0).data;
  const own = useResource<Config>(url`config/${subject}`, 0);
  const level = own.error?.status === 404 ? "" : own.data?.compatibilityLevel;
  const shown = loaded.data;
  const tools = shown && (
    <>
      <Change
        label="Delete"
        icon={Trash2}
        title={`Delete from ${subject}?`}
        danger
        run={(values) => request("DELETE", path + values("scope"))}
        done="Deleted the schema"
        next="#/schemas"
      >
        <Field
          label="What to delete"
          name="scope"
          options={{
            [`/versions/${shown.version}`]: `Version ${shown.version}`,
            "": "All versions",
          }}
          hint="This is a soft delete: existing records can still be decoded."
        />
      </Change>
      <Compatibility path={url`config/${subject}`} title="Compatibility" level={level} hasDefault />
      <Register base={shown} />
    </>
  );
  const choices = (
    <>
      <select
        aria-label="Version"
        value={shown?.version ?? version}
        onChange={(event) => setParams({ version: event.currentTarget.value })}
      >
        {versions.map((it) => (
          <option key={it} value={it}>
            Version {it}
          </option>
        ))}
      </select>
      {versions.length > 1 && (
        <select
          aria-label="Compare"
          value={compare}
          onChange={(event) => setParams({ compare: event.currentTarget.value })}
        >
          <option value="">No comparison</option>
          {versions.map((it) => (
            <option key={it} value={it}>
              Changes from version {it}
            </option>
          ))}
        </select>
      )}
      <CopyButton text={shown?.schema ?? ""} />
    </>
  );
  return (
    <Page title={subject} trail={[["Schemas", "#/schemas"]]} actions={tools}>
      <Stats
        of={{
          Format: shown ? formatOf(shown) : UNKNOWN,
          "Schema id": shown?.id ?? UNKNOWN,
          Versions: versions.length || UNKNOWN,
          Compatibility: (
            <>
              {config?.compatibilityLevel ?? UNKNOWN}
              {config && level === "" && <small> by default</small>}
            </>
          ),
        }}
      />
      <Card title="Definition" actions={versions.length > 0 && choices}>
        <Loaded from={loaded}>{(it) => <Definition shown={it} />}</Loaded>
      </Card>
      {shown?.references?.length ? (
        <Card title="References">
          <Table name="references" rows={shown.references} columns={REFERENCES} />
        </Card>
      ) : null}
    </Page>
  );
}
