// The nodes, the reassignments between them, and one broker.
import { Network, Shuffle } from "lucide-preact";
import { type Resource, request, useResource } from "../lib/api";
import { bytes, count, sentence, UNKNOWN } from "../lib/format";
import { ADMINISTER } from "../lib/rights";
import { url } from "../lib/router";
import type {
  Assessment,
  BalancerMove,
  BalancerStatus,
  LogDir,
  NodeStatus,
  RunningMove,
} from "../lib/types";
import { Action, Change } from "../ui/dialog";
import { Badge, Card, Empty, Loaded, Notice, Page, Prose, State, Stats } from "../ui/layout";
import { actions, amount, type Column, link, Table, text } from "../ui/table";
import { ReassignDialog } from "./partitions";
import { Settings } from "./settings";

function share(part?: number | null, whole?: number | null) {
  return (
    <>
      <progress value={part ?? 0} max={whole || 1} /> {bytes(part)} of {bytes(whole)}
    </>
  );
}

const MOVES: Column<RunningMove>[] = [
  link(
    "Partition",
    (it) => `${it.topic}-${it.partition}`,
    (it) => url`#/topics/${it.topic}/partitions`,
  ),
  text("Adding brokers", (it) => it.adding.join(", ") || null),
  text("Removing brokers", (it) => it.removing.join(", ") || null),
  text(
    "Copied",
    (it) => it.copied_bytes,
    (it) => share(it.copied_bytes, it.bytes),
  ),
  actions(({ topic, partition }) => (
    <Change
      label="Cancel move"
      needs={ADMINISTER}
      title={`Cancel the move of ${topic}-${partition}?`}
      danger
      run={() =>
        request("POST", "api/reassignments", { moves: [{ topic, partition, replicas: null }] })
      }
      done="Cancelled the move"
    >
      <p>The partition keeps its original replicas, and the new copies are deleted.</p>
    </Change>
  )),
];

const BALANCER_MOVES: Column<BalancerMove>[] = [
  text("Partition", (it) => `${it.topic}-${it.partition}`),
  text("From", (it) => it.from),
  text("To", (it) => it.to),
  text("Reason", (it) => it.reason),
  text(
    "Copied",
    (it) => it.copiedBytes,
    (it) => share(it.copiedBytes, it.bytes),
  ),
];

/** The moves that the cluster makes by itself, and what prevents others. */
function Balancer({ status }: { status: BalancerStatus }) {
  const { mode, moves, queued, obstacles } = status;
  const own = moves.filter((it) => it.reason !== "requested");
  const badges = (
    <>
      {queued > 0 && <Badge>{count(queued)} queued</Badge>}
      <Badge tone="info">mode: {mode}</Badge>
    </>
  );
  const idle = (
    <Empty icon={Shuffle} title="The balancer is moving nothing">
      <Prose text="The setting `ottla.balancer.mode` chooses which replicas move by themselves." />
    </Empty>
  );
  return (
    <>
      {obstacles.map((obstacle) => (
        <Notice key={obstacle} tone="info">
          <Prose text={sentence(obstacle)} />
        </Notice>
      ))}
      <Card title="Balancer" actions={badges}>
        <Table name="moves" rows={own} columns={BALANCER_MOVES} empty={idle} />
      </Card>
    </>
  );
}

const DIRS: Column<LogDir>[] = [
  text(
    "Path",
    (it) => it.path,
    (it) => (
      <>
        <span class="mono">{it.path}</span> {it.error && <Badge tone="bad">{it.error}</Badge>}
      </>
    ),
  ),
  text(
    "Disk used",
    (it) => it.total_bytes,
    (it) => share(it.total_bytes && it.total_bytes - (it.free_bytes ?? 0), it.total_bytes),
  ),
  amount("Replicas", (it) => it.replicas),
  amount("Size of logs", (it) => it.bytes, bytes),
];

export function BrokersPage({ cluster }: { cluster: Resource<Assessment> }) {
  const moves = useResource<RunningMove[]>("api/reassignments", 2000);
  const role = (node: NodeStatus, name: string) =>
    name === "controller" && node.id === cluster.data?.activeController ? (
      <Badge key={name} tone="info">
        active controller
      </Badge>
    ) : (
      <Badge key={name}>{name}</Badge>
    );
  const columns: Column<NodeStatus>[] = [
    text(
      "Node",
      (it) => it.id,
      (it) =>
        it.roles.includes("broker") ? (
          <a class="name" href={url`#/brokers/${it.id}`}>
            Broker {it.id}
          </a>
        ) : (
          `Controller ${it.id}`
        ),
    ),
    text(
      "State",
      (it) => it.state,
      (it) => <State of={it.state} />,
    ),
    text(
      "Roles",
      (it) => it.roles.join(),
      (it) => it.roles.map((name) => role(it, name)),
    ),
    text("Address", (it) => it.address),
    text("Rack", (it) => it.rack),
    text("Version", (it) => it.version),
    amount("Leaders", (it) => it.leaders),
    amount("Replicas", (it) => it.replicas),
  ];
  const idle = (
    <Empty icon={Shuffle} title="No partition is moving" command="ottla cluster balance">
      Reassign one topic here, or plan the whole cluster from a terminal.
    </Empty>
  );
  return (
    <Page title="Brokers">
      <Loaded from={cluster}>
        {({ nodes, balancer }) => (
          <>
            <Card>
              <Table name="nodes" rows={nodes} columns={columns} />
            </Card>
            <Card
              title="Reassignments"
              actions={
                <Action label="Reassign" needs={ADMINISTER} icon={Shuffle}>
                  <ReassignDialog />
                </Action>
              }
            >
              <Loaded from={moves}>
                {(rows) => <Table name="reassignments" rows={rows} columns={MOVES} empty={idle} />}
              </Loaded>
            </Card>
            {balancer && <Balancer status={balancer} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

export function BrokerPage({ id, cluster }: { id: string; cluster: Resource<Assessment> }) {
  const dirs = useResource<LogDir[]>(url`api/brokers/${id}/log-dirs`);
  const node = cluster.data?.nodes.find((it) => String(it.id) === id);
  return (
    <Page
      title={`Broker ${id}`}
      trail={[["Brokers", "#/brokers"]]}
      badge={node && !cluster.error && <State of={node.state} />}
      actions={
        <a class="button" href={url`#/actors?broker=${id}`}>
          <Network />
          Actors
        </a>
      }
    >
      {node && (
        <Stats
          of={{
            Address: node.address ?? UNKNOWN,
            Rack: node.rack ?? UNKNOWN,
            Version: node.version ?? UNKNOWN,
            Leaders: count(node.leaders),
            Replicas: count(node.replicas),
          }}
        />
      )}
      <Card title="Log directories">
        <Loaded from={dirs}>
          {(rows) => <Table name="directories" rows={rows} columns={DIRS} />}
        </Loaded>
      </Card>
      <Settings path={url`api/brokers/${id}/settings`} scope="cluster" />
    </Page>
  );
}
