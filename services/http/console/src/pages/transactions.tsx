// Open transactions and transactional ids.
import { ArrowLeftRight, CircleCheck } from "lucide-preact";
import { request, useResource } from "../lib/api";
import { counted, sentence, time } from "../lib/format";
import { ADMINISTER } from "../lib/rights";
import { url } from "../lib/router";
import type { OpenTransaction, TransactionalId, Transactions } from "../lib/types";
import { Change } from "../ui/dialog";
import { Badge, Card, Empty, Loaded, Notice, Page, State } from "../ui/layout";
import { actions, amount, type Column, figure, link, Table, text } from "../ui/table";

function owner(open: OpenTransaction): string {
  return open.transactional_id ?? `producer ${open.producer_id}`;
}

function abort(open: OpenTransaction) {
  const { topic, partition, first_offset, standing } = open;
  return (
    ["running", "hanging"].includes(standing) && (
      <Change
        label="Abort"
        needs={ADMINISTER}
        title={`Abort the transaction of ${owner(open)}?`}
        danger
        run={() => request("POST", "api/transactions/abort", { topic, partition, first_offset })}
        done="Aborted the transaction"
      >
        <p>
          Its records in {standing === "running" ? "all partitions" : "this partition"} are
          discarded. If its producer still runs, it is fenced and must be restarted.
        </p>
      </Change>
    )
  );
}

const OPEN: Column<OpenTransaction>[] = [
  text("Transaction", owner, (it) => (
    <>
      <span class="name">{owner(it)}</span>
      <small class="description">{sentence(it.explanation)}</small>
    </>
  )),
  text(
    "State",
    (it) => it.standing,
    (it) => (
      <>
        <State of={it.standing} />
        {it.stuck && <Badge tone="bad">Stuck</Badge>}
      </>
    ),
  ),
  link(
    "Partition",
    (it) => `${it.topic}-${it.partition}`,
    (it) =>
      url`#/topics/${it.topic}?partition=${it.partition}&order=oldest&offset=${it.first_offset}&isolation=read_uncommitted`,
  ),
  amount("Begun", (it) => it.start_time_ms, time),
  amount("Holds back", (it) => it.held_back),
  actions(abort),
];

const IDS: Column<TransactionalId>[] = [
  text("Transactional id", (it) => it.id),
  text(
    "State",
    (it) => it.state,
    (it) => <State of={it.state} />,
  ),
  figure("Producer id", (it) => it.producer_id),
  figure("Coordinator", (it) => `Broker ${it.coordinator}`),
];

export function TransactionsPage() {
  const all = useResource<Transactions>("api/transactions");
  const noneOpen = (
    <Empty icon={CircleCheck} title="No transaction holds consumers back">
      Consumers with <code>read_committed</code> wait at the first record of an open transaction.
    </Empty>
  );
  const noIds = (
    <Empty icon={ArrowLeftRight} title="No transactional producers">
      A producer with a <code>transactional.id</code> appears here when it starts.
    </Empty>
  );
  return (
    <Page title="Transactions">
      <Loaded from={all}>
        {({ ids, open, unsearched }) => (
          <>
            {unsearched > 0 && (
              <Notice tone="warn">
                {counted(unsearched, "unavailable partition")} could not be searched.
              </Notice>
            )}
            {open && (
              <Card title="Open transactions">
                <Table name="open" rows={open} columns={OPEN} empty={noneOpen} />
              </Card>
            )}
            <Card title="Transactional ids">
              <Table
                name="ids"
                filter
                rows={ids.toSorted((one, other) => one.id.localeCompare(other.id))}
                columns={IDS}
                empty={noIds}
              />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
