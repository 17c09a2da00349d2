// One topic, with a tab for each of its aspects.
import { Eraser, Send, Trash2 } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { bytes, compact, count, UNKNOWN } from "../lib/format";
import { url } from "../lib/router";
import type { Timeline, Topic } from "../lib/types";
import { Charts } from "../ui/charts";
import { Action, Change } from "../ui/dialog";
import { Loaded, Notice, Page, State, Stats, Tabs } from "../ui/layout";
import { GroupList } from "./groups";
import { Partitions } from "./partitions";
import { Records } from "./records/list";
import { ProduceDialog } from "./records/produce";
import { Settings } from "./settings";
import { healthOf, rateOf } from "./topics";
import { TrimDialog } from "./trim";

export function TopicPage({ name, tab }: { name: string; tab: string }) {
  const path = url`api/topics/${name}`;
  const topic = useResource<Topic>(path);
  const history = useResource<Timeline>(url`api/history?topic=${name}`);
  const actions = (
    <>
      <Action label="Delete records" needs={["topic", "Delete"]} icon={Eraser}>
        <TrimDialog topic={name} />
      </Action>
      <Change
        label="Delete topic"
        needs={["topic", "Delete"]}
        icon={Trash2}
        title={`Delete ${name}?`}
        danger
        typed={name}
        run={() => request("DELETE", path)}
        done="Deleted the topic"
        next="#/topics"
      >
        <p>Its records and settings, and the offsets of its consumers, are deleted for good.</p>
      </Change>
      <Action label="Produce" needs={["topic", "Write"]} icon={Send} primary>
        <ProduceDialog topic={name} />
      </Action>
    </>
  );
  return (
    <Page
      title={name}
      trail={[["Topics", "#/topics"]]}
      badge={topic.data && !topic.error && <State of={healthOf(topic.data)} />}
      actions={topic.data?.internal === false && actions}
    >
      <Loaded from={topic}>
        {(it) => (
          <>
            {it.held_back && (
              <Notice tone="warn">
                {it.held_back}. See <a href="#/transactions">Transactions</a>.
              </Notice>
            )}
            <Stats
              of={{
                Records: count(it.records),
                Size: bytes(it.bytes),
                "Records per second": compact(rateOf(name, history.data)),
                Partitions: count(it.partition_count),
                Replicas: it.replication_factor,
                Cleanup: it.cleanup_policy ?? UNKNOWN,
              }}
            />
            <Tabs
              base={url`#/topics/${name}`}
              tabs={["records", "partitions", "consumers", "settings"]}
              current={tab}
            />
            {tab === "records" && <Records topic={name} />}
            {tab === "partitions" && <Partitions topic={it} />}
            {tab === "consumers" && (
              <>
                <Charts from={history} />
                <GroupList topic={name} />
              </>
            )}
            {tab === "settings" && <Settings path={`${path}/settings`} scope="topic" />}
          </>
        )}
      </Loaded>
    </Page>
  );
}
