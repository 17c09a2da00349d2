// The clients that are connected to any broker.
import { useResource } from "../lib/api";
import { bytes, duration, sentence } from "../lib/format";
import { Badge, Card, Loaded, Notice, Page } from "../ui/layout";
import { amount, type Column, Table, text } from "../ui/table";

interface Client {
  client_id: string | null;
  principal: string | null;
  host: string;
  software: string | null;
  listener: string | null;
  brokers: number[];
  connections: number;
  requests: number;
  request_bytes: number;
  produces: boolean;
  fetches: boolean;
  connected_ms: number;
  idle_ms: number;
}

interface Clients {
  clients: Client[];
  truncated: boolean;
  warnings: string[];
}

function activities({ produces, fetches }: Client): string[] {
  return [...(produces ? ["Produces"] : []), ...(fetches ? ["Fetches"] : [])];
}

/** A column with a second, smaller line. The filter searches both. */
function twoLines(
  title: string,
  lines: (client: Client) => [string, string],
  style?: string,
): Column<Client> {
  return text(
    title,
    (it) => lines(it).join(" "),
    (it) => (
      <>
        <span class={style}>{lines(it)[0]}</span>
        <small class="description">{lines(it)[1]}</small>
      </>
    ),
  );
}

const COLUMNS: Column<Client>[] = [
  twoLines("Client", (it) => [it.client_id || "No client id", it.software ?? ""], "name"),
  text("User", (it) => it.principal?.replace(/^User:/, "") ?? "Not logged in"),
  twoLines("Host", (it) => [it.host, it.listener ?? "Inside a node"]),
  text(
    "Activity",
    (it) => activities(it).join(),
    (it) =>
      activities(it).map((name) => (
        <Badge key={name} tone="info">
          {name}
        </Badge>
      )),
  ),
  { title: "Brokers", value: (it) => it.brokers.join(", "), class: "number" },
  amount("Connections", (it) => it.connections),
  amount("Requests", (it) => it.requests),
  amount("Sent", (it) => it.request_bytes, bytes),
  amount("Age", (it) => it.connected_ms / 1000, duration),
  amount("Idle", (it) => it.idle_ms / 1000, duration),
];

/** The nodes' own clients come last. They are not hidden, since anybody can use their ids. */
function rank(client: Client): number {
  return Number(!client.listener || /^ottla-(broker|replica|probe)/.test(client.client_id ?? ""));
}

export function ClientsPage() {
  const all = useResource<Clients>("api/clients");
  return (
    <Page title="Clients">
      <Loaded from={all}>
        {({ clients, truncated, warnings }) => (
          <>
            {warnings.map((it) => (
              <Notice key={it} tone="warn">
                {sentence(it)}. Its clients are not listed.
              </Notice>
            ))}
            {truncated && (
              <Notice tone="info">Only the clients with the most requests are listed.</Notice>
            )}
            <Card>
              <Table
                name="clients"
                filter
                rows={clients.toSorted((one, other) => rank(one) - rank(other))}
                columns={COLUMNS}
              />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
