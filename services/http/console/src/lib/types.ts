// The responses that several pages use. Offsets are strings, which keeps them exact.

export interface Session {
  principal: string | null;
  login_required: boolean;
  methods: string[];
  read_only: boolean;
  export: boolean;
}

export interface ClusterNode {
  id: number;
  roles: string[];
  address: string | null;
  rack: string | null;
  version: string | null;
  state: string;
  leaders: number;
  replicas: number;
}

export interface Cluster {
  clusterId: string;
  status: string;
  activeController: number | null;
  nodes: ClusterNode[];
  problems: string[];
}

export interface Timeline {
  time_ms: number[];
  produced: (number | null)[];
  consumed: (number | null)[];
  lag: (number | null)[];
  topic_rates: Record<string, number | null>;
  lag_trends: Record<string, number>;
  truncated: boolean;
}

export interface TopicSummary {
  name: string;
  internal: boolean;
  partition_count: number;
  replication_factor: number;
  offline: number;
  under_replicated: number;
  records: number | null;
  bytes: number | null;
  cleanup_policy: string | null;
}

export interface Partition {
  partition: number;
  leader: number | null;
  replicas: number[];
  isr: number[];
  start_offset: string | null;
  end_offset: string | null;
  bytes: number | null;
}

export interface Topic extends TopicSummary {
  partitions: Partition[];
}

export interface Queue {
  in_flight: number | null;
  delayed: number | null;
  dead_letter_topic: string | null;
  dead_letters: number | null;
  dead_letter_error: string | null;
}

export interface GroupSummary {
  id: string;
  type: "classic" | "consumer" | "share" | "streams";
  queue: Queue | null;
  state: string;
  member_count: number;
  topics: string[];
  lag: number | null;
  lag_is_partial: boolean;
  lag_seconds: number | null;
}

export interface Data {
  format: string;
  text: string;
  size: number;
  schema_id?: number | string;
  error?: string;
  truncated?: boolean;
  base64?: string;
}

export interface KafkaRecord {
  partition: number;
  offset: string;
  timestamp: number;
  key: Data | null;
  value: Data | null;
  headers: { name: string; value: Data | null }[];
}
