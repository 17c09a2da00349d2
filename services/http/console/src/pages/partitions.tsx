// The partitions of a topic, and the dialogs that move them.
import { Plus, Shuffle } from "lucide-preact";
import { request } from "../lib/api";
import { bytes, counted, numbers } from "../lib/format";
import { ADMINISTER } from "../lib/rights";
import { query, url } from "../lib/router";
import type { Move, Moves, Topic, TopicPartitionState } from "../lib/types";
import { Action, Change, PreviewDialog } from "../ui/dialog";
import { Field, ignoring, type Values } from "../ui/fields";
import { Badge, Card, Notice, State } from "../ui/layout";
import { actions, amount, type Column, figure, link, Table, text } from "../ui/table";

function showMoves(moves: Move[]) {
  const columns: Column<Move>[] = [
    text("Partition", (it) => it.partition),
    text("From brokers", (it) => it.current?.join(", ")),
    text("To brokers", (it) => it.replicas?.join(", ")),
  ];
  return (
    <>
      {moves.some((it) => it.replicas && it.current && it.replicas.length < it.current.length) && (
        <Notice tone="warn">
          This lowers the replication factor, and deletes the other copies.
        </Notice>
      )}
      <Card>
        <Table name="moves" rows={moves} columns={columns} />
      </Card>
      <small>
        Replicas are copied at full speed. To limit that, use{" "}
        <code>ottla reassign-partitions --throttle</code>.
      </small>
    </>
  );
}

async function start(moves: Move[]): Promise<string> {
  await request("POST", "api/reassignments", { moves });
  return `Reassigning ${counted(moves.length, "partition")}. The Brokers page shows the progress.`;
}

export function ReassignDialog({ topic }: { topic?: string }) {
  const plan = async (values: Values) => {
    const { moves } = await request<Moves>("POST", "api/reassignments/plan", {
      topic: topic ?? values("topic"),
      replication_factor: values("factor") ? Number(values("factor")) : null,
      exclude: numbers(values("exclude")),
    });
    if (moves.length === 0) throw new Error("no replica needs to move");
    return moves;
  };
  return (
    <PreviewDialog
      title={`Reassign ${topic ?? "a topic"}`}
      submit="Start"
      plan={plan}
      show={showMoves}
      apply={start}
    >
      <p>
        Change the replication factor or, without one, spread the replicas evenly over brokers and
        racks.
      </p>
      {!topic && <Field label="Topic" name="topic" required />}
      <div class="fields">
        <Field label="Replication factor" name="factor" type="number" placeholder="Unchanged" />
        <Field label="Move off these brokers" name="exclude" placeholder="None" />
      </div>
    </PreviewDialog>
  );
}

function MoveDialog({
  topic,
  of: { partition, replicas },
}: {
  topic: string;
  of: TopicPartitionState;
}) {
  const plan = async (values: Values) => {
    const { partitions } = await request<Topic>("GET", url`api/topics/${topic}`);
    const current = partitions.find((it) => it.partition === partition)?.replicas;
    return [{ topic, partition, current, replicas: numbers(values("brokers")) }];
  };
  return (
    <PreviewDialog
      title={`Move ${topic}-${partition}`}
      submit="Start"
      plan={plan}
      show={showMoves}
      apply={start}
    >
      <Field
        label="Brokers"
        name="brokers"
        initial={replicas.join(", ")}
        hint="The first is the preferred leader."
        required
      />
    </PreviewDialog>
  );
}

export function Partitions({ topic: { name, partitions } }: { topic: Topic }) {
  const columns: Column<TopicPartitionState>[] = [
    link(
      "Partition",
      (it) => String(it.partition),
      (it) => url`#/topics/${name}?partition=${it.partition}`,
    ),
    text(
      "Leader",
      (it) => it.leader,
      (it) =>
        it.leader == null ? (
          <State of="offline" />
        ) : (
          <a href={url`#/brokers/${it.leader}`}>Broker {it.leader}</a>
        ),
    ),
    text(
      "Replicas",
      (it) => it.isr.length,
      (it) =>
        it.replicas.map((id) =>
          it.isr.includes(id) ? (
            <Badge key={id}>{id}</Badge>
          ) : (
            <Badge key={id} tone="warn">
              {id} out of sync
            </Badge>
          ),
        ),
    ),
    figure("Start offset", (it) => it.start_offset),
    figure("End offset", (it) => it.end_offset),
    amount("Size", (it) => it.bytes, bytes),
    actions((it) => (
      <Action label="Move" needs={ADMINISTER}>
        <MoveDialog topic={name} of={it} />
      </Action>
    )),
  ];
  const grow = (values: Values) =>
    request("PATCH", url`api/topics/${name}` + query(ignoring(values)), {
      partitions: Number(values("total")),
    });
  const tools = (
    <>
      <Action label="Reassign" needs={ADMINISTER} icon={Shuffle}>
        <ReassignDialog topic={name} />
      </Action>
      <Change
        label="Add partitions"
        needs={["topic", "Alter"]}
        icon={Plus}
        title={`Add partitions to ${name}`}
        run={grow}
        done="Added partitions"
      >
        <Field
          label="New total"
          name="total"
          type="number"
          initial={String(partitions.length + 1)}
          required
        />
        <Notice tone="warn">
          This cannot be undone, and keys will map to other partitions than before.
        </Notice>
      </Change>
    </>
  );
  return (
    <Card title="Partitions" actions={tools}>
      <Table name="partitions" rows={partitions} columns={columns} />
    </Card>
  );
}
