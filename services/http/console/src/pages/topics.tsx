// The list of topics.
import { Layers, Plus } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { bytes, compact, own, pairs } from "../lib/format";
import { navigate, url, useParams } from "../lib/router";
import type { Timeline, TopicSummary } from "../lib/types";
import { Change } from "../ui/dialog";
import { Field, type Values } from "../ui/fields";
import { Card, Empty, Loaded, Page, State } from "../ui/layout";
import { amount, type Column, link, Table, Toggle, text } from "../ui/table";
import { Recoveries, RecoverTopic, useCanRecover } from "./recoveries";

export function isInternal(topic: TopicSummary): boolean {
  return topic.name.startsWith("_");
}

export function healthOf(topic: TopicSummary): string {
  if (topic.offline) return "offline";
  return topic.under_replicated ? "under-replicated" : "healthy";
}

/** The history omits idle topics, and does not record those of the coordinators. */
export function rateOf(name: string, history?: Timeline): number | null {
  if (history?.produced.at(-1) == null) return null;
  return own(history.topic_rates, name) ?? (history.truncated || name.startsWith("__") ? null : 0);
}

export function topicColumns(history?: Timeline): Column<TopicSummary>[] {
  return [
    link(
      "Topic",
      (it) => it.name,
      (it) => url`#/topics/${it.name}`,
    ),
    text("Health", healthOf, (it) => <State of={healthOf(it)} />),
    text("Cleanup", (it) => it.cleanup_policy),
    amount("Partitions", (it) => it.partition_count),
    amount("Replicas", (it) => it.replication_factor),
    amount("Records/s", (it) => rateOf(it.name, history), compact),
    amount("Records", (it) => it.records),
    amount("Size", (it) => it.bytes, bytes),
  ];
}

export function NoTopics() {
  return (
    <Empty icon={Layers} title="No topics yet" command="echo hello | ottla produce greetings">
      Create a topic, or write a first record. You see the topics that you may describe.
    </Empty>
  );
}

async function create(values: Values): Promise<void> {
  const number = (name: string) => (values(name) ? Number(values(name)) : null);
  const settings = Object.fromEntries(pairs(values("settings")));
  if (values("policy")) settings["cleanup.policy"] = values("policy");
  const name = values("name").trim();
  await request("POST", "api/topics", {
    name,
    partitions: number("partitions"),
    replication_factor: number("replicas"),
    settings,
  });
  navigate(url`#/topics/${name}`);
}

export function TopicsPage() {
  const topics = useResource<TopicSummary[]>("api/topics");
  const history = useResource<Timeline>("api/history");
  const { internal } = useParams();
  const canRecover = useCanRecover();
  const add = (
    <Change
      label="Create topic"
      icon={Plus}
      primary
      title="Create a topic"
      run={create}
      done="Created the topic"
    >
      <Field label="Name" name="name" required />
      <div class="fields">
        <Field label="Partitions" name="partitions" type="number" placeholder="Default" />
        <Field label="Replication factor" name="replicas" type="number" placeholder="Default" />
        <Field
          label="Cleanup"
          name="policy"
          options={{
            "": "Default",
            delete: "Delete old records",
            compact: "Keep the latest per key",
          }}
        />
      </div>
      <Field
        label="Settings"
        name="settings"
        rows={3}
        placeholder="retention.ms=7d"
        hint="One name=value per line."
      />
    </Change>
  );
  return (
    <Page
      title="Topics"
      actions={
        <>
          {canRecover && <RecoverTopic />}
          {add}
        </>
      }
    >
      {canRecover && <Recoveries />}
      <Card>
        <Loaded from={topics}>
          {(rows) => (
            <Table
              name="topics"
              filter
              rows={rows.filter((it) => internal || !isInternal(it))}
              columns={topicColumns(history.data)}
              tools={<Toggle param="internal" label="Show internal topics" />}
              empty={<NoTopics />}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
