// The sections of the console, and the page that each path shows.
import {
  ArrowLeftRight,
  Braces,
  Cable,
  Copy,
  Layers,
  LayoutDashboard,
  type LucideIcon,
  MonitorSmartphone,
  Network,
  Server,
  ShieldCheck,
  Users,
} from "lucide-preact";
import type { FunctionComponent } from "preact";
import type { Resource } from "./lib/api";
import type { Assessment } from "./lib/types";
import { ActorsPage } from "./pages/actors";
import { BrokerPage, BrokersPage } from "./pages/brokers";
import { ClientsPage } from "./pages/clients";
import { ConnectorPage, ConnectorsPage } from "./pages/connectors";
import { GroupPage } from "./pages/group";
import { GroupsPage } from "./pages/groups";
import { MirrorPage, MirrorsPage } from "./pages/mirrors";
import { OverviewPage } from "./pages/overview";
import { RecordPage } from "./pages/records/detail";
import { SchemasPage, SubjectPage } from "./pages/schemas";
import { SecurityPage } from "./pages/security";
import { TopicPage } from "./pages/topic";
import { TopicsPage } from "./pages/topics";
import { TransactionsPage } from "./pages/transactions";

export interface ViewProps {
  path: string[];
  cluster: Resource<Assessment>;
}

interface Section {
  path: string;
  label: string;
  icon: LucideIcon;
  view: FunctionComponent<ViewProps>;
}

function Topics({ path: [name, tab = "records", partition, offset] }: ViewProps) {
  if (!name) return <TopicsPage />;
  if (partition && offset) return <RecordPage topic={name} partition={partition} offset={offset} />;
  return <TopicPage name={name} tab={tab} />;
}

export const SECTIONS: Section[] = [
  { path: "", label: "Overview", icon: LayoutDashboard, view: OverviewPage },
  { path: "topics", label: "Topics", icon: Layers, view: Topics },
  {
    path: "groups",
    label: "Consumer groups",
    icon: Users,
    view: ({ path: [id, tab = "progress"] }) =>
      id ? <GroupPage id={id} tab={tab} /> : <GroupsPage />,
  },
  {
    path: "schemas",
    label: "Schemas",
    icon: Braces,
    view: ({ path: [name] }) => (name ? <SubjectPage subject={name} /> : <SchemasPage />),
  },
  {
    path: "connectors",
    label: "Connectors",
    icon: Cable,
    view: ({ path: [name] }) => (name ? <ConnectorPage name={name} /> : <ConnectorsPage />),
  },
  {
    path: "mirrors",
    label: "Mirrors",
    icon: Copy,
    view: ({ path: [name] }) => (name ? <MirrorPage name={name} /> : <MirrorsPage />),
  },
  { path: "transactions", label: "Transactions", icon: ArrowLeftRight, view: TransactionsPage },
  { path: "clients", label: "Clients", icon: MonitorSmartphone, view: ClientsPage },
  {
    path: "brokers",
    label: "Brokers",
    icon: Server,
    view: ({ path: [id], cluster }) =>
      id ? <BrokerPage id={id} cluster={cluster} /> : <BrokersPage cluster={cluster} />,
  },
  { path: "security", label: "Users and ACLs", icon: ShieldCheck, view: SecurityPage },
  { path: "actors", label: "Actors", icon: Network, view: ActorsPage },
];
