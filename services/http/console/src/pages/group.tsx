// One group, and the reset of its offsets.
import { Repeat, RotateCcw, Trash2, Users } from "lucide-preact";
import { useState } from "preact/hooks";
import { request, useResource } from "../lib/api";
import { count, counted, duration, numbers, sentence, UNKNOWN } from "../lib/format";
import { url } from "../lib/router";
import type {
  Group,
  GroupMember,
  GroupPartition,
  NewOffset,
  NewOffsets,
  Queue,
  Timeline,
} from "../lib/types";
import { Charts } from "../ui/charts";
import { Action, Change, PreviewDialog } from "../ui/dialog";
import { Check, Field, type Values } from "../ui/fields";
import { Card, Empty, Loaded, Notice, Page, State, Stats, Tabs } from "../ui/layout";
import { actions, amount, type Column, figure, link, Table, text } from "../ui/table";
import { catchUp, lagOf } from "./groups";
import { RedriveDialog, redrivenGroup } from "./redrive";
import { Settings } from "./settings";

/** The settings that apply to each type of group. A classic group has none. */
const SETTINGS: Record<string, RegExp> = {
  consumer: /^consumer\./,
  share: /share\.|^errors\./,
  streams: /^streams\./,
};

const TARGETS = {
  earliest: "The earliest offset",
  latest: "The latest offset",
  timestamp: "A point in time",
  offset: "An offset",
  shift: "The current offset ± N",
};

function effect({ current, offset }: NewOffset): string {
  if (current == null) return "First offset";
  const by = BigInt(offset) - BigInt(current);
  if (by === 0n) return "Unchanged";
  return by > 0n ? `Skips ${count(by)}` : `Reads ${count(-by)} again`;
}

const PREVIEW: Column<NewOffset>[] = [
  text("Topic", (it) => it.topic),
  figure("Partition", (it) => it.partition),
  figure("Current", (it) => it.current),
  figure("New", (it) => it.offset),
  figure("Effect", effect),
];

function ResetDialog({ group, only }: { group: Group; only?: GroupPartition }) {
  const [target, setTarget] = useState("earliest");
  const path = url`api/groups/${group.id}/offsets`;
  const plan = async (values: Values) => {
    const value = target === "timestamp" ? String(Date.parse(values("value"))) : values("value");
    const { offsets } = await request<NewOffsets>("POST", `${path}/plan`, {
      topic: values("topic") || null,
      partitions: values("partitions") ? numbers(values("partitions")) : null,
      to: value ? { [target]: value } : target,
    });
    if (offsets.length === 0) throw new Error("the group has no offset in these partitions");
    return offsets;
  };
  const apply = async (offsets: NewOffset[]) => {
    await request("PUT", path, { offsets });
    return `Reset ${counted(offsets.length, "offset")}`;
  };
  const topics = { "": "All topics", ...Object.fromEntries(group.topics.map((it) => [it, it])) };
  return (
    <PreviewDialog
      title={`Reset the offsets of ${group.id}`}
      submit="Reset"
      danger
      plan={plan}
      apply={apply}
      show={(rows) => (
        <Card>
          <Table name="preview" rows={rows} columns={PREVIEW} />
        </Card>
      )}
    >
      {group.member_count > 0 && (
        <Notice tone="warn">
          The group has {counted(group.member_count, "member")}. You can preview a reset, but must
          stop the consumers to apply it.
        </Notice>
      )}
      {group.queue && (
        <Notice tone="info">
          A reset forgets which records are finished: all from the new offset on are delivered.
        </Notice>
      )}
      <div class="fields">
        <Field label="Topic" name="topic" options={topics} initial={only?.topic ?? ""} />
        <Field
          label="Partitions"
          name="partitions"
          placeholder="All, or a list such as 0, 2"
          initial={only?.partition.toString()}
        />
      </div>
      <div class="fields">
        <Field label="Move to" name="target" options={TARGETS} onChange={setTarget} />
        {target === "timestamp" && (
          <Field label="Local time" name="value" type="datetime-local" required />
        )}
        {target === "offset" && <Field label="Offset" name="value" required />}
        {target === "shift" && <Field label="Shift by" name="value" placeholder="-100" required />}
      </div>
    </PreviewDialog>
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
        <ResetDialog group={group} only={it} />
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
        run={(values) =>
          request("DELETE", values("repeat") ? `${path}?ignore=redrive-position` : path)
        }
        done="Deleted the group"
        next="#/groups"
      >
        <p>
          Its offsets are deleted for good. Its next consumer starts where{" "}
          <code>{group.data.queue && "share."}auto.offset.reset</code> says.
        </p>
        {owner && (
          <Check label={`Make the redriven records of ${owner} dead letters again`} name="repeat" />
        )}
      </Change>
      <Action label="Redrive" icon={Repeat}>
        <RedriveDialog group={group.data} />
      </Action>
      <Action label="Reset offsets" needs={["group", "Read"]} icon={RotateCcw} primary>
        <ResetDialog group={group.data} />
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
                Type: sentence(it.type),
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
