// The state of the cluster at a glance.
import { CircleCheck } from "lucide-preact";
import { type Resource, useResource } from "../lib/api";
import { bytes, capital, count, duration, own, sentence, sum, time, UNKNOWN } from "../lib/format";
import type {
  Assessment,
  BucketStatus,
  Finding,
  GroupSummary,
  Report,
  Timeline,
  TopicSummary,
} from "../lib/types";
import { Charts } from "../ui/charts";
import { Badge, Card, Loaded, Page, Prose, State, Stats } from "../ui/layout";
import { type Column, Table } from "../ui/table";
import { groupColumns, NoGroups } from "./groups";
import { redrivenGroup } from "./redrive";
import { isInternal, NoTopics, rateOf, topicColumns } from "./topics";

const TOP_ROWS = 5;
const TONES = { error: "bad", warning: "warn", note: "info" } as const;

function Findings() {
  const report = useResource<Report>("api/doctor", 30_000);
  const rank = (finding: Finding) => Object.keys(TONES).indexOf(finding.severity);
  return (
    <Card
      title="Health checks"
      actions={report.loadedAt && <small>Checked at {time(report.loadedAt).slice(11, 19)}</small>}
    >
      <Loaded from={report}>
        {({ sections }) => {
          const findings = sections
            .flatMap((it) => it.findings)
            .sort((one, other) => rank(one) - rank(other));
          return (
            <ul class="findings">
              {findings.length === 0 && (
                <li>
                  <Badge tone="good">
                    <CircleCheck />
                    Passed
                  </Badge>
                  Nothing is wrong with{" "}
                  {new Intl.ListFormat("en", { type: "disjunction" }).format(
                    sections.map((it) => it.checked),
                  )}
                  .
                </li>
              )}
              {findings.map((it, index) => (
                <li key={index}>
                  <Badge tone={own(TONES, it.severity) ?? "info"}>{capital(it.severity)}</Badge>
                  <div>
                    <strong>{it.place}</strong>: {it.what}
                    <p class="muted">
                      <Prose text={sentence(it.advice)} />
                    </p>
                  </div>
                </li>
              ))}
            </ul>
          );
        }}
      </Loaded>
    </Card>
  );
}

function BackupState({ of }: { of: BucketStatus }) {
  if (!of.backup_enabled) return <>Off</>;
  if (of.behind_seconds) return <Badge tone="bad">{duration(of.behind_seconds)} behind</Badge>;
  if (of.error || of.point_age_seconds == null) return <Badge tone="warn">Incomplete</Badge>;
  return <Badge tone="good">Up to date</Badge>;
}

function Bucket() {
  const { data, error } = useResource<BucketStatus>("api/bucket");
  if (!data?.url) return null;
  const age = error ? null : data.point_age_seconds;
  return (
    <Stats
      of={{
        Backup: error ? UNKNOWN : <BackupState of={data} />,
        "Newest restore point": age == null ? UNKNOWN : `${duration(age)} ago`,
        "Logs in the bucket": <span title={data.url}>{bytes(data.saved_bytes)}</span>,
        "Tiered, on disk": bytes(data.tiered_local_bytes),
        "Tiered, in the bucket": bytes(data.tiered_remote_bytes),
        "Tiered, to upload": bytes(data.tiered_pending_bytes),
      }}
    />
  );
}

function top<T>(rows: T[], by: (row: T) => number | null | undefined): T[] {
  return rows.toSorted((one, other) => (by(other) ?? 0) - (by(one) ?? 0)).slice(0, TOP_ROWS);
}

function only<T>(columns: Column<T>[], ...titles: string[]): Column<T>[] {
  return columns.filter((it) => titles.includes(it.title));
}

export function OverviewPage({ cluster }: { cluster: Resource<Assessment> }) {
  const topics = useResource<TopicSummary[]>("api/topics");
  const groups = useResource<GroupSummary[]>("api/groups");
  const history = useResource<Timeline>("api/history");
  const listed = topics.data?.filter((it) => !isInternal(it));
  const internal = sum(topics.data?.filter(isInternal).map((it) => it.partition_count) ?? []);
  const listeners = useResource<string[]>(cluster.data && "api/listeners", 0).data;
  const current = cluster.error ? undefined : cluster.data;
  return (
    <Page
      title="Overview"
      badge={current && <State of={current.status} />}
      actions={
        current && (
          <small class="facts">
            {listeners?.map((it) => (
              <span key={it}>
                Bootstrap server <code>{it.replace(/^PLAINTEXT:\/\//, "")}</code>
              </span>
            ))}
            <span>
              Cluster <code>{current.clusterId}</code>
            </span>
          </small>
        )
      }
    >
      <Stats
        of={{
          "Nodes up": current
            ? `${current.nodes.filter((it) => it.state === "up").length} of ${current.nodes.length}`
            : UNKNOWN,
          Topics: count(listed?.length),
          Partitions: (
            <>
              {count(listed && sum(listed.map((it) => it.partition_count)))}
              {Boolean(internal) && <small> + {count(internal)} internal</small>}
            </>
          ),
          Records: count(listed && sum(listed.map((it) => it.records))),
          Size: bytes(listed && sum(listed.map((it) => it.bytes))),
          "Consumer groups": count(groups.data?.length),
        }}
      />
      {cluster.data && <Bucket />}
      <Charts from={history} />
      {/* The checks run again at once when the banner changes, so that the two agree. */}
      {cluster.error?.status !== 403 && (cluster.data || cluster.error) && (
        <Findings key={`${current?.status} ${current?.problems.length}`} />
      )}
      <div class="columns">
        <Card title="Busiest topics" actions={<a href="#/topics">All topics</a>}>
          <Loaded from={{ ...topics, data: listed }}>
            {(rows) => (
              <Table
                name="topics"
                rows={top(rows, (it) => rateOf(it.name, history.data))}
                columns={only(topicColumns(history.data), "Topic", "Records/s", "Records", "Size")}
                empty={<NoTopics />}
              />
            )}
          </Loaded>
        </Card>
        <Card title="Groups furthest behind" actions={<a href="#/groups">All groups</a>}>
          <Loaded from={groups}>
            {(rows) => (
              <Table
                name="groups"
                rows={top(
                  rows.filter((it) => !redrivenGroup(it)),
                  (it) => it.lag,
                )}
                columns={only(groupColumns(), "Group", "State", "Lag", "Behind by")}
                empty={<NoGroups />}
              />
            )}
          </Loaded>
        </Card>
      </div>
    </Page>
  );
}
