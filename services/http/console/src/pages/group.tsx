// One group.
import { RotateCcw, Trash2, Users } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { capital, count, duration, UNKNOWN } from "../lib/format";
import { query, url } from "../lib/router";
import type { Group, GroupMember, GroupPartition, Queue, Timeline } from "../lib/types";
import { Charts } from "../ui/charts";
import { Action, Change } from "../ui/dialog";
import { ignoring } from "../ui/fields";
import { Card, Empty, Loaded, Notice, Page, State, Stats, Tabs } from "../ui/layout";
import { actions, amount, type Column, figure, link, Table, text } from "../ui/table";
import { catchUp, lagOf } from "./groups";
import { Redrive, redrivenGroup } from "./redrive";
import { ResetDialog } from "./reset";
import { Settings } from "./settings";

/** The settings that apply to each type of group. A classic group has none. */
const SETTINGS: Record<string, RegExp> = {
  consumer: /^consumer\./,
  share: /share\.|^errors\./,
  streams: /^streams\./,
};

function GroupReset({ group, only }: { group: Group; only?: GroupPartition }) {
  return (
    <ResetDialog
      name={group.id}
      path={url`api/groups/${group.id}`}
      topics={group.topics}
      only={only}
    >
      {group.queue && (
        <Notice tone="info">
          A reset forgets which records are finished: all from the new offset on are delivered.
        </Notice>
      )}
    </ResetDialog>
  );
}

function Assignments({ group }: { group: Group }) {
  const next = (it: GroupPartition) =>
    url`#/topics/${it.topic}?partition=${it.partition}&order=oldest&offset=${it.committed ?? ""}`;
  const consumer: Column<GroupPartition> = text(
    "Consumer",
    (it) => group.members.find((member) => member.id === it.member)?.client_id,
  );
  const offsets: Column<GroupPartition>[] = [
    link(
      "Topic",
      (it) => it.topic,
      (it) => url`#/topics/${it.topic}`,
    ),
    text("Partition", (it) => it.partition),
    ...(group.queue ? [] : [consumer]),
    figure(
      group.queue ? "Start offset" : "Committed",
      (it) => it.committed,
      (it) =>
        it.committed ? (
          <a href={next(it)} title="Show the records from here on">
            {it.committed}
          </a>
        ) : (
          UNKNOWN
        ),
    ),
    figure("End offset", (it) => it.end_offset),
    amount(group.queue ? "Depth" : "Lag", (it) => it.lag),
    amount(group.queue ? "Oldest" : "Behind by", (it) => it.lag_seconds, duration),
    actions((it) => (
      <Action label="Reset" needs={["group", "Read"]}>
        <GroupReset group={group} only={it} />
      </Action>
    )),
  ];
  const members: Column<GroupMember>[] = [
    text("Client", (it) => it.client_id),
    text("Member id", (it) => it.id),
    text("Host", (it) => it.host),
    amount("Partitions", (it) => it.partition_count),
  ];
  return (
    <>
      <Card title="Offsets">
        <Table name="offsets" rows={group.partitions} columns={offsets} />
      </Card>
      <Card title="Members">
        <Table
          name="members"
          rows={group.members}
          columns={members}
          empty={<Empty icon={Users} title="No consumer is connected" />}
        />
      </Card>
    </>
  );
}

function queueFigures(group: Group, queue: Queue) {
  const [topic, letters] = [queue.dead_letter_topic, count(queue.dead_letters)];
  return {
    Depth: lagOf(group),
    Oldest: duration(group.lag_seconds),
    "In flight": count(queue.in_flight),
    Delayed: count(queue.delayed),
    "Dead letters": topic ? <a href={url`#/topics/${topic}`}>{letters}</a> : letters,
  };
}

export function GroupPage({ id, tab }: { id: string; tab: string }) {
  const path = url`api/groups/${id}`;
  const group = useResource<Group>(path);
  const history = useResource<Timeline>(url`api/history?group=${id}`);
  const owner = group.data && redrivenGroup(group.data);
  const tools = group.data && (
    <>
      <Change
        label="Delete group"
        needs={["group", "Delete"]}
        icon={Trash2}
        title={`Delete ${id}?`}
        danger
        run={(values) => request("DELETE", path + query(ignoring(values)))}
        done="Deleted the group"
        next="#/groups"
      >
        <p>
          Its offsets are deleted for good. Its next consumer starts where{" "}
          <code>{group.data.queue && "share."}auto.offset.reset</code> says.
        </p>
      </Change>
      <Redrive group={group.data} />
      <Action label="Reset offsets" needs={["group", "Read"]} icon={RotateCcw} primary>
        <GroupReset group={group.data} />
      </Action>
    </>
  );
  return (
    <Page
      title={id}
      trail={[["Consumer groups", "#/groups"]]}
      badge={group.data && <State of={group.data.state} />}
      actions={tools}
    >
      <Loaded from={group}>
        {(it) => (
          <>
            {owner && (
              <Notice tone="info">
                This group has no consumers. Its offsets record how far the dead letters of{" "}
                <a href={url`#/groups/${owner}`}>{owner}</a> were redriven.
              </Notice>
            )}
            {it.queue?.dead_letter_error && (
              <Notice tone="bad">
                Dead letters cannot be written: {it.queue.dead_letter_error}
              </Notice>
            )}
            {it.held_back && (
              <Notice tone="warn">
                {it.held_back}. See <a href="#/transactions">Transactions</a>.
              </Notice>
            )}
            <Stats
              of={{
                Type: capital(it.type),
                ...(it.queue
                  ? queueFigures(it, it.queue)
                  : {
                      Lag: lagOf(it),
                      "Behind by": duration(it.lag_seconds),
                      "Catches up": catchUp(it, history.data),
                      Assignor: it.assignor || UNKNOWN,
                    }),
                Members: it.member_count,
                Coordinator: `Broker ${it.coordinator}`,
              }}
            />
            {SETTINGS[it.type] && (
              <Tabs base={url`#/groups/${id}`} tabs={["progress", "settings"]} current={tab} />
            )}
            {tab === "settings" ? (
              <Settings path={`${path}/settings`} scope="group" only={SETTINGS[it.type]} />
            ) : (
              <>
                <Charts from={history} ofGroup />
                <Assignments group={it} />
              </>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}
