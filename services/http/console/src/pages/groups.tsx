// The list of groups of all types.
import { Plus, Users } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { capital, count, duration, own, pairs, UNKNOWN } from "../lib/format";
import { navigate, url } from "../lib/router";
import type { CreatedQueue, GroupSummary, Timeline } from "../lib/types";
import { Change } from "../ui/dialog";
import { Field, type Values } from "../ui/fields";
import { Card, Empty, Loaded, Page, State } from "../ui/layout";
import { amount, type Column, figure, link, Table, text } from "../ui/table";

/** A lag this young is only the time between two commits. */
const KEEPING_UP_SECONDS = 10;

export function lagOf(group: GroupSummary): string {
  return count(group.lag) + (group.lag && group.lag_is_partial ? "+" : "");
}

/** When the lag reaches 0 if its recent trend continues. */
export function catchUp(group: GroupSummary, history?: Timeline): string {
  const trend = own(history?.lag_trends, group.id);
  if (group.lag == null) return UNKNOWN;
  if (group.lag === 0) return group.held_back ? "Held back" : "Caught up";
  if (group.lag === group.queue?.delayed) return "Nothing due";
  if (group.member_count && (group.lag_seconds ?? Infinity) < KEEPING_UP_SECONDS)
    return "Keeping up";
  if (trend === undefined) return UNKNOWN;
  if (trend < 0) return `In ${duration(group.lag / -trend)}`;
  return trend > 0 ? "Falling behind" : "No progress";
}

export function groupColumns(history?: Timeline): Column<GroupSummary>[] {
  return [
    link(
      "Group",
      (it) => it.id,
      (it) => url`#/groups/${it.id}`,
    ),
    text("Type", (it) => capital(it.type)),
    text(
      "State",
      (it) => it.state,
      (it) => <State of={it.state} />,
    ),
    text(
      "Topics",
      (it) => it.topics.join(),
      ({ topics }) =>
        topics.slice(0, 3).join(", ") + (topics.length > 3 ? ` and ${topics.length - 3} more` : ""),
    ),
    amount("Members", (it) => it.member_count),
    figure("Lag", (it) => it.lag, lagOf),
    amount("Behind by", (it) => it.lag_seconds, duration),
    figure("Catches up", (it) => catchUp(it, history)),
  ];
}

const DEAD_LETTERS: Column<GroupSummary> = amount(
  "Dead letters",
  (it) => it.queue?.dead_letters ?? null,
);

export function NoGroups() {
  return (
    <Empty icon={Users} title="No consumer groups" command="ottla consume TOPIC --group readers">
      A group appears when a consumer joins it or commits an offset.
    </Empty>
  );
}

export function GroupList({ topic }: { topic?: string }) {
  const groups = useResource<GroupSummary[]>("api/groups");
  const history = useResource<Timeline>("api/history");
  return (
    <Card>
      <Loaded from={groups}>
        {(rows) => (
          <Table
            name="groups"
            filter
            rows={rows.filter((it) => !topic || it.topics.includes(topic))}
            columns={groupColumns(history.data).concat(
              rows.some((it) => it.queue) ? [DEAD_LETTERS] : [],
            )}
            empty={<NoGroups />}
          />
        )}
      </Loaded>
    </Card>
  );
}

async function createQueue(values: Values): Promise<void> {
  const { group } = await request<CreatedQueue>("POST", "api/queues", {
    topic: values("topic").trim(),
    group: values("group").trim() || null,
    partitions: values("partitions") ? Number(values("partitions")) : null,
    settings: Object.fromEntries(pairs(values("settings"))),
  });
  navigate(url`#/groups/${group}`);
}

export function GroupsPage() {
  const add = (
    <Change
      label="Create queue"
      icon={Plus}
      primary
      title="Create a queue"
      run={createQueue}
      done="Created the queue"
    >
      <p>
        Workers share the jobs of a topic. A failed job is retried with a backoff, and finally goes
        to <code>dlq.GROUP</code>. An existing topic is kept.
      </p>
      <div class="fields">
        <Field label="Topic" name="topic" required />
        <Field label="Group" name="group" placeholder="The topic's name" />
        <Field label="Partitions" name="partitions" type="number" placeholder="Default" />
      </div>
      <Field
        label="Group settings"
        name="settings"
        rows={3}
        placeholder="share.delivery.count.limit=10"
        hint="One name=value per line."
      />
    </Change>
  );
  return (
    <Page title="Consumer groups" actions={add}>
      <GroupList />
    </Page>
  );
}
