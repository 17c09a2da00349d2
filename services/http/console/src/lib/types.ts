// Generated from the OpenAPI document by `node types.js`. Do not edit.

/**
 * Whether a node runs.
 */
export type NodeState = "up" | "fenced" | "unreachable" | "unknown";
/**
 * The health of a cluster, from best to worst.
 */
export type Verdict = "healthy" | "degraded" | "unavailable";
/**
 * How bytes correspond to text. Numbers are big-endian, as in Kafka's serializers.
 */
export type DataFormat =
  | "auto"
  | "text"
  | "json"
  | "registry"
  | "avro"
  | "protobuf"
  | "jsonschema"
  | "internal"
  | "hex"
  | "base64"
  | "int32"
  | "int64"
  | "float"
  | "double"
  | "uuid";
/**
 * A group with its members and offsets.
 */
export type Group = GroupSummary & {
  assignor: string;
  coordinator: number;
  members: GroupMember[];
  partitions: GroupPartition[];
};
/**
 * A 64-bit integer. It is written as a string, which JavaScript does not round.
 */
export type Int64 = string;
export type ResetTarget =
  | "earliest"
  | "latest"
  | {
      offset: Int64;
    }
  /**
   * Relative to the committed offset. Partitions without one are left out.
   */
  | {
      shift: Int64;
    }
  /**
   * The first record at or after this time in milliseconds, or else the end.
   */
  | {
      timestamp: Int64;
    };
/**
 * A topic with its partitions.
 */
export type Topic = TopicSummary & {
  /**
   * The records that open transactions hide from `read_committed` consumers.
   */
  held_back?: string | null;
  partitions: TopicPartitionState[];
};
export type WrittenRecord =
  | {
      /**
       * The further partitions that had the key, and so got the record too.
       */
      also?: number[];
      offset: string;
      partition: number;
    }
  | {
      error: string;
    };

export interface Schemas {
  AclEntry?: AclEntry;
  AclList?: AclList;
  Acls?: Acls;
  AddedUser?: AddedUser;
  ApiError?: ApiError;
  Assessment?: Assessment;
  BalancerMove?: BalancerMove;
  BalancerStatus?: BalancerStatus;
  BucketStatus?: BucketStatus;
  ConnectorComparison?: ConnectorComparison;
  ConnectorOffsets?: ConnectorOffsets;
  ConnectorSettings?: ConnectorSettings;
  CreatedQueue?: CreatedQueue;
  DataFormat?: DataFormat;
  DeletedUser?: DeletedUser;
  Finding?: Finding;
  Group?: Group;
  GroupMember?: GroupMember;
  GroupPartition?: GroupPartition;
  GroupSummary?: GroupSummary;
  HeaderInput?: HeaderInput;
  Int64?: Int64;
  LetterRange?: LetterRange;
  LogDir?: LogDir;
  Login?: Login;
  Mirror?: Mirror;
  MirrorPartition?: MirrorPartition;
  MirrorTopic?: MirrorTopic;
  Move?: Move;
  Moves?: Moves;
  NewConnector?: NewConnector;
  NewOffset?: NewOffset;
  NewOffsets?: NewOffsets;
  NewPassword?: NewPassword;
  NewRecords?: NewRecords;
  NewRecovery?: NewRecovery;
  NewUser?: NewUser;
  NodeState?: NodeState;
  NodeStatus?: NodeStatus;
  OpenTransaction?: OpenTransaction;
  PlanRequest?: PlanRequest;
  ProxyHeader?: ProxyHeader;
  ProxyHeaderInput?: ProxyHeaderInput;
  ProxyInput?: ProxyInput;
  ProxyOffsets?: ProxyOffsets;
  ProxyOutcome?: ProxyOutcome;
  ProxyPartitions?: ProxyPartitions;
  ProxyPosition?: ProxyPosition;
  ProxyProduce?: ProxyProduce;
  ProxyProduced?: ProxyProduced;
  ProxyRecord?: ProxyRecord;
  ProxySeek?: ProxySeek;
  ProxySubscription?: ProxySubscription;
  ProxyTime?: ProxyTime;
  Queue?: Queue;
  QueueCreation?: QueueCreation;
  Record?: Record;
  RecordAddress?: RecordAddress;
  RecordData?: RecordData;
  RecordHeader?: RecordHeader;
  RecordInput?: RecordInput;
  RecordPage?: RecordPage;
  RedriveRequest?: RedriveRequest;
  Redriven?: Redriven;
  Report?: Report;
  Resend?: Resend;
  Resent?: Resent;
  ResetRequest?: ResetRequest;
  ResetTarget?: ResetTarget;
  Rights?: Rights;
  RunningMove?: RunningMove;
  Samples?: Samples;
  Section?: Section;
  Session?: Session;
  Setting?: Setting;
  SettingChanges?: SettingChanges;
  SignInCode?: SignInCode;
  SignInRedirect?: SignInRedirect;
  SignInRequest?: SignInRequest;
  StreamedData?: StreamedData;
  StreamedRecord?: StreamedRecord;
  Timeline?: Timeline;
  Topic?: Topic;
  TopicCreation?: TopicCreation;
  TopicGrowth?: TopicGrowth;
  TopicPartitionState?: TopicPartitionState;
  TopicRecovery?: TopicRecovery;
  TopicSummary?: TopicSummary;
  TransactionStart?: TransactionStart;
  TransactionalId?: TransactionalId;
  Transactions?: Transactions;
  TrimPlan?: TrimPlan;
  TrimRequest?: TrimRequest;
  TrimmedPartition?: TrimmedPartition;
  User?: User;
  UserRights?: UserRights;
  UserSetup?: UserSetup;
  Verdict?: Verdict;
  WrittenRecord?: WrittenRecord;
  WrittenRecords?: WrittenRecords;
}
/**
 * An ACL, in the words of Kafka's tools.
 */
export interface AclEntry {
  host: string;
  /**
   * `Read`, `Write`, `Describe` and so on.
   */
  operation: string;
  /**
   * `Literal` or `Prefixed`.
   */
  pattern_type: string;
  /**
   * `Allow` or `Deny`.
   */
  permission: string;
  principal: string;
  resource_name: string;
  /**
   * `Topic`, `Group`, `Cluster` or `TransactionalId`.
   */
  resource_type: string;
}
/**
 * The ACLs of a cluster.
 */
export interface AclList {
  acls: AclEntry[];
  /**
   * `allow.everyone.if.no.acl.found`, if the caller may read it.
   */
  allow_if_no_acl?: boolean | null;
  /**
   * Whether the cluster has an authorizer.
   */
  enabled: boolean;
  /**
   * `super.users`, if the caller may read it.
   */
  super_users?: string[] | null;
}
export interface Acls {
  acls: AclEntry[];
}
/**
 * A user with a new password, which is not shown again.
 */
export interface AddedUser {
  /**
   * The contents of the client files, by name.
   */
  files: {
    [k: string]: string;
  };
  password: string;
  rights: string[];
  super_user: boolean;
  warnings: string[];
}
/**
 * Why a request failed.
 */
export interface ApiError {
  /**
   * The HTTP status, which two more digits may follow.
   */
  error_code: number;
  /**
   * The cause, for people.
   */
  message: string;
}
/**
 * The nodes and the health of a cluster.
 */
export interface Assessment {
  /**
   * The quorum leader, if there is one.
   */
  activeController?: number | null;
  balancer?: BalancerStatus | null;
  /**
   * The cluster id.
   */
  clusterId: string;
  /**
   * The finalized metadata level.
   */
  metadataLevel?: number | null;
  /**
   * The brokers and controllers.
   */
  nodes: NodeStatus[];
  /**
   * What else the brokers report, although clients are served.
   */
  notes: string[];
  /**
   * How many have no reachable leader.
   */
  offlinePartitions: number;
  /**
   * The number of partitions.
   */
  partitions: number;
  /**
   * What is wrong, in words.
   */
  problems: string[];
  status: Verdict;
  /**
   * How many lack an in-sync replica.
   */
  underReplicatedPartitions: number;
}
/**
 * What the balancer is doing.
 */
export interface BalancerStatus {
  /**
   * `off`, `heal` or `balance`.
   */
  mode: string;
  /**
   * The first 200 of them.
   */
  moves: BalancerMove[];
  /**
   * The number of moves in progress.
   */
  moving: number;
  /**
   * What prevents moves, in words.
   */
  obstacles: string[];
  /**
   * The number of planned moves that wait for their turn.
   */
  queued: number;
}
/**
 * A move of a replica between brokers or log directories.
 */
export interface BalancerMove {
  /**
   * The size of the partition.
   */
  bytes?: number | null;
  /**
   * The size of the new copy.
   */
  copiedBytes?: number | null;
  /**
   * The old brokers, or `broker:directory`.
   */
  from: string;
  /**
   * The partition's index.
   */
  partition: number;
  /**
   * Why the balancer has started it, or `requested`.
   */
  reason: string;
  /**
   * The new brokers, or `broker:directory`.
   */
  to: string;
  /**
   * The topic's name.
   */
  topic: string;
}
/**
 * A broker or controller.
 */
export interface NodeStatus {
  /**
   * Its advertised address.
   */
  address?: string | null;
  /**
   * The node id.
   */
  id: number;
  /**
   * The number of partitions that it leads.
   */
  leaders: number;
  /**
   * Its `broker.rack`.
   */
  rack?: string | null;
  /**
   * The number of replicas that it hosts.
   */
  replicas: number;
  /**
   * `broker`, `controller` or both.
   */
  roles: string[];
  state: NodeState;
  /**
   * The highest metadata level that it reads.
   */
  supportedLevel?: number | null;
  /**
   * Its release.
   */
  version?: string | null;
}
/**
 * What the brokers report about their bucket.
 */
export interface BucketStatus {
  backup_enabled: boolean;
  /**
   * For how long changes may be missing from the bucket, if a restore point is overdue.
   */
  behind_seconds?: number | null;
  /**
   * Why the last uploads failed.
   */
  error?: string | null;
  /**
   * The age of the newest restore point. It also grows while nothing changes.
   */
  point_age_seconds?: number | null;
  /**
   * The size of all logs in the bucket.
   */
  saved_bytes: number;
  /**
   * Whether the brokers differ in `ottla.remote.url` or `ottla.backup.enable`.
   */
  settings_differ: boolean;
  /**
   * The size of the tiered topics on their leaders' disks.
   */
  tiered_local_bytes: number;
  /**
   * The size of their closed segments that await the upload.
   */
  tiered_pending_bytes: number;
  /**
   * Their size in the bucket, including what is local too.
   */
  tiered_remote_bytes: number;
  /**
   * `ottla.remote.url`, if the cluster has a bucket.
   */
  url?: string | null;
}
export interface ConnectorComparison {
  /**
   * The sink that has the copy; by default, the source's topics have it.
   */
  sink?: string | null;
  /**
   * By default, all tables.
   */
  tables?: string[];
}
export interface ConnectorOffsets {
  /**
   * Each has a `partition` and an `offset`; a null offset is deleted.
   */
  offsets: {
    [k: string]: unknown;
  }[];
}
/**
 * Settings by name. Numbers and booleans become strings.
 */
export interface ConnectorSettings {
  [k: string]: unknown;
}
/**
 * A queue that is ready for workers.
 */
export interface CreatedQueue {
  /**
   * The share group of the workers.
   */
  group: string;
  /**
   * The topic's number of partitions.
   */
  partitions: number;
  /**
   * All settings that the group overrides.
   */
  settings: {
    [k: string]: string;
  };
  /**
   * The topic of the jobs.
   */
  topic: string;
  /**
   * What the creator should know about access to the dead letters.
   */
  warnings: string[];
}
/**
 * What is left of a deleted user.
 */
export interface DeletedUser {
  /**
   * Its grants that stay, because their removal could open a resource to everyone.
   */
  kept_acls: AclEntry[];
}
/**
 * One problem that a check found.
 */
export interface Finding {
  /**
   * What to do about it; may be empty.
   */
  advice: string;
  /**
   * The affected file, broker, topic or setting.
   */
  place: string;
  /**
   * `note`, `warning` or `error`.
   */
  severity: string;
  /**
   * What is wrong.
   */
  what: string;
}
/**
 * A row of the group list.
 */
export interface GroupSummary {
  /**
   * The records that open transactions hide from `read_committed` consumers, and from the lag.
   */
  held_back?: string | null;
  id: string;
  /**
   * The number of unconsumed records.
   */
  lag?: number | null;
  /**
   * Whether the lag of some partitions is unknown, so that `lag` is a lower bound.
   */
  lag_is_partial: boolean;
  /**
   * The age of the oldest unconsumed record. It needs the right to read the topics.
   */
  lag_seconds?: number | null;
  member_count: number;
  queue?: Queue | null;
  state: string;
  topics: string[];
  /**
   * `classic`, `consumer`, `share` or `streams`.
   */
  type: string;
}
/**
 * What a share group has beyond its lag. Null means unknown.
 */
export interface Queue {
  /**
   * Why dead letters cannot be written.
   */
  dead_letter_error?: string | null;
  /**
   * The dead-letter topic, if the group has one.
   */
  dead_letter_topic?: string | null;
  /**
   * The records of that topic which no redrive of this group has passed.
   */
  dead_letters?: number | null;
  /**
   * The records that wait for their delivery time or for the end of a backoff.
   */
  delayed?: number | null;
  /**
   * The records that members have acquired.
   */
  in_flight?: number | null;
  /**
   * The age of the oldest unfinished record that is due.
   */
  oldest_seconds?: number | null;
}
export interface GroupMember {
  client_id: string;
  host: string;
  id: string;
  partition_count: number;
}
export interface GroupPartition {
  committed?: Int64 | null;
  end_offset?: Int64 | null;
  lag?: number | null;
  lag_seconds?: number | null;
  /**
   * The id of the member that it is assigned to; in a share group, of one of them.
   */
  member?: string | null;
  partition: number;
  topic: string;
}
export interface HeaderInput {
  /**
   * Also accepted as `key`.
   */
  name: string;
  /**
   * The bytes of a name that is not UTF-8.
   */
  name_base64?: string | null;
  value?: unknown;
  /**
   * The bytes of the value, if they are not its text.
   */
  value_base64?: string | null;
}
/**
 * Offsets in one partition of a dead-letter topic.
 */
export interface LetterRange {
  end: Int64;
  partition: number;
  start: Int64;
  topic: string;
}
/**
 * A log directory.
 */
export interface LogDir {
  /**
   * The size of its logs.
   */
  bytes: number;
  /**
   * Why it is offline.
   */
  error?: string | null;
  free_bytes?: number | null;
  path: string;
  replicas: number;
  /**
   * The size of its file system.
   */
  total_bytes?: number | null;
}
/**
 * A user name and a password, or an OAuth token.
 */
export interface Login {
  /**
   * @default ""
   */
  password?: string;
  /**
   * @default ""
   */
  token?: string;
  /**
   * @default ""
   */
  username?: string;
}
/**
 * A mirror of another cluster. An unknown figure is null, never 0.
 */
export interface Mirror {
  /**
   * What needs attention.
   */
  findings: Finding[];
  /**
   * The bootstrap servers of the source.
   */
  from: string;
  /**
   * How long ago the copied group offsets were read from the source.
   */
  group_offsets_age_seconds?: number | null;
  /**
   * The groups whose offsets it copies.
   */
  groups: string[];
  /**
   * The number of offsets that remain to be copied.
   */
  lag?: number | null;
  /**
   * How far its slowest partition is behind.
   */
  lag_seconds?: number | null;
  /**
   * Its name.
   */
  name: string;
  /**
   * The cluster id of the source.
   */
  source_cluster_id: string;
  /**
   * `running`, `paused` or `promoted`.
   */
  state: string;
  /**
   * The most bytes per second that it fetches.
   */
  throttle?: number | null;
  /**
   * Its topics, by name.
   */
  topics: MirrorTopic[];
}
/**
 * A topic of a mirror.
 */
export interface MirrorTopic {
  /**
   * The number of offsets that only the source has.
   */
  lag?: number | null;
  /**
   * How far its slowest partition is behind.
   */
  lag_seconds?: number | null;
  /**
   * Its name.
   */
  name: string;
  /**
   * Its partitions.
   */
  partitions: MirrorPartition[];
  /**
   * `mirroring`, `stopped`, `promoting` or `promoted`.
   */
  state: string;
}
/**
 * A partition of a mirror.
 */
export interface MirrorPartition {
  /**
   * The offset up to which it is copied. It stays there after a promotion.
   */
  copied_end?: number | null;
  /**
   * Why it makes no progress at present.
   */
  error?: string | null;
  lag?: number | null;
  lag_seconds?: number | null;
  partition: number;
  /**
   * The high watermark of the source, as last seen.
   */
  source_end?: number | null;
}
export interface Move {
  /**
   * The replicas at the time of the plan. A request with outdated ones is refused.
   */
  current?: number[];
  partition: number;
  /**
   * The new replicas, preferred leader first. Null cancels a running reassignment.
   */
  replicas?: number[] | null;
  topic: string;
}
/**
 * Reassignments to start or cancel.
 */
export interface Moves {
  moves: Move[];
}
export interface NewConnector {
  config: ConnectorSettings;
  /**
   * `RUNNING`, `PAUSED` or `STOPPED`.
   */
  initial_state?: string | null;
  name: string;
}
/**
 * The old and the new position in one partition.
 */
export interface NewOffset {
  current?: Int64 | null;
  offset: Int64;
  /**
   * The partition.
   */
  partition: number;
  /**
   * The number of finished offsets that are read again. It is checked like `current`.
   */
  repeated?: number | null;
  /**
   * The number of unfinished offsets that are passed over; ignored in a request.
   */
  skipped?: number | null;
  /**
   * The topic.
   */
  topic: string;
}
/**
 * Offsets to commit.
 */
export interface NewOffsets {
  /**
   * Why they cannot be committed now; ignored in a request.
   */
  obstacle?: string | null;
  /**
   * One for each partition.
   */
  offsets: NewOffset[];
}
export interface NewPassword {
  password: string;
}
export interface NewRecords {
  records: RecordInput[];
}
/**
 * A record to write. A key or a value is null, a string, an object with `format` and `text` as in
 * responses, or other JSON, which is stored as it is.
 */
export interface RecordInput {
  /**
   * Ignored like `offset`.
   */
  deliveryCount?: number | null;
  headers?: HeaderInput[];
  key?: unknown;
  /**
   * The bytes of the key, if they are not its text.
   */
  key_base64?: string | null;
  /**
   * Ignored, so that a record that was read can be written again.
   */
  offset?: string | null;
  partition?: number | null;
  /**
   * Milliseconds since the Unix epoch; by default, now.
   */
  timestamp?: number | null;
  /**
   * Ignored like `offset`.
   */
  topic?: string | null;
  value?: unknown;
  /**
   * The bytes of the value, if they are not its text.
   */
  value_base64?: string | null;
}
/**
 * A topic to recover from the backup.
 */
export interface NewRecovery {
  dry_run?: boolean;
  /**
   * Another name for the new topic.
   */
  name?: string | null;
  /**
   * The latest time of the restore point; by default, that of the topic's deletion.
   */
  time_ms?: number | null;
  topic: string;
}
export interface NewUser {
  name: string;
  password: string;
}
export interface OpenTransaction {
  explanation: string;
  first_offset: Int64;
  /**
   * The number of offsets that `read_committed` consumers cannot read yet.
   */
  held_back?: number | null;
  partition: number;
  producer_id: Int64;
  /**
   * `running`, `completing`, `hanging`, `mirrored` or `unknown`.
   */
  standing: string;
  start_time_ms?: number | null;
  /**
   * Whether it will not end unless somebody acts.
   */
  stuck: boolean;
  topic: string;
  transactional_id?: string | null;
}
/**
 * What a topic's replicas should look like.
 */
export interface PlanRequest {
  /**
   * Brokers that are to keep no replica of the topic.
   */
  exclude?: number[];
  /**
   * By default it stays, and the replicas are spread evenly instead.
   */
  replication_factor?: number | null;
  topic: string;
}
export interface ProxyHeader {
  name: string;
  value?: string | null;
}
export interface ProxyHeaderInput {
  name: string;
  value?: unknown;
}
export interface ProxyInput {
  /**
   * Values are in base64.
   */
  headers?: ProxyHeaderInput[] | null;
  key?: unknown;
  offset?: number | null;
  partition?: number | null;
  /**
   * Ignored like `offset`, so that a record that was read can be written again.
   */
  topic?: string | null;
  value?: unknown;
}
export interface ProxyOffsets {
  /**
   * For a commit, none means all records that were polled.
   */
  offsets?: ProxyPosition[] | null;
}
export interface ProxyPosition {
  metadata?: string | null;
  offset?: number | null;
  partition: number;
  topic: string;
}
export interface ProxyOutcome {
  error?: string | null;
  /**
   * 50003 if a retry may succeed, and otherwise 50002.
   */
  error_code?: number | null;
  offset?: number | null;
  partition?: number | null;
}
export interface ProxyPartitions {
  partitions: ProxyPosition[];
}
/**
 * `Content-Type` names the format, as in `application/vnd.kafka.json.v2+json`.
 */
export interface ProxyProduce {
  key_schema?: string | null;
  key_schema_id?: number | null;
  records: ProxyInput[];
  value_schema?: string | null;
  value_schema_id?: number | null;
}
export interface ProxyProduced {
  key_schema_id?: number | null;
  offsets: ProxyOutcome[];
  value_schema_id?: number | null;
}
export interface ProxyRecord {
  /**
   * Values are in base64. Absent if the record has no headers.
   */
  headers?: ProxyHeader[];
  key?: unknown;
  offset: number;
  partition: number;
  topic: string;
  value?: unknown;
}
export interface ProxySeek {
  offsets?: ProxyPosition[] | null;
  timestamps?: ProxyTime[] | null;
}
/**
 * The first record at or after a time, or else the end of the partition.
 */
export interface ProxyTime {
  partition: number;
  /**
   * In the form of RFC 3339.
   */
  timestamp: string;
  topic: string;
}
export interface ProxySubscription {
  topic_pattern?: string | null;
  topics?: string[] | null;
}
/**
 * A new queue. Parts of it that exist are kept.
 */
export interface QueueCreation {
  /**
   * By default, the topic's name.
   */
  group?: string | null;
  partitions?: number | null;
  /**
   * Settings of the group.
   */
  settings?: {
    [k: string]: string;
  };
  topic: string;
}
/**
 * A decoded record.
 */
export interface Record {
  headers: RecordHeader[];
  key?: RecordData | null;
  /**
   * A decimal number.
   */
  offset: string;
  partition: number;
  /**
   * Milliseconds since the Unix epoch.
   */
  timestamp: number;
  value?: RecordData | null;
}
export interface RecordHeader {
  name: string;
  /**
   * The bytes of a name that is not UTF-8.
   */
  name_base64?: string | null;
  value?: RecordData | null;
}
/**
 * A decoded key, value or header value.
 */
export interface RecordData {
  base64?: string | null;
  /**
   * Why the requested format could not be used.
   */
  error?: string | null;
  format: DataFormat;
  /**
   * The full name of a Protobuf message.
   */
  message?: string | null;
  schema_id?: number | null;
  /**
   * The number of stored bytes.
   */
  size: number;
  /**
   * The content; JSON text if the format is structured.
   */
  text: string;
  truncated?: boolean;
}
export interface RecordAddress {
  offset: string;
  partition: number;
}
export interface RecordPage {
  /**
   * Continues the search when sent with the same query; null at the end.
   */
  cursor?: string | null;
  elapsed_ms: number;
  records: Record[];
  /**
   * The number of records that were examined.
   */
  scanned: number;
  scanned_bytes: number;
  /**
   * As the `cursor` of an export or a resend, it selects this page and those after it.
   */
  snapshot: string;
  /**
   * `end`, `limit` or `timeout`.
   */
  stopped: string;
  /**
   * Why matches may be missing.
   */
  warnings: string[];
}
/**
 * Which dead letters to redrive, and where.
 */
export interface RedriveRequest {
  /**
   * Only counts.
   *
   * @default false
   */
  dry_run?: boolean;
  /**
   * The dead-letter topic; by default, that of the group's settings.
   *
   * @default null
   */
  from?: string | null;
  /**
   * Stops after this many records.
   *
   * @default null
   */
  max_records?: number | null;
  /**
   * Also redrives records whose key has since changed in their compacted topic.
   *
   * @default false
   */
  overwrite?: boolean;
  /**
   * The `ranges` of a dry run, to redrive no other letters. Refused if one has a new start.
   *
   * @default null
   */
  ranges?: LetterRange[] | null;
  /**
   * Passes over letters whose source is deleted or not allowed, instead of stopping there.
   *
   * @default false
   */
  skip_missing?: boolean;
  /**
   * The topics that letters may name; by default, the group's only topic.
   *
   * @default []
   */
  sources?: string[];
  /**
   * The target; by default, each record's source partition.
   *
   * @default null
   */
  to?: string | null;
}
/**
 * What has happened to the records of the dead-letter topic.
 */
export interface Redriven {
  /**
   * The letters that were passed over because their transaction was aborted.
   */
  aborted: number;
  /**
   * Dead letters of other groups, and records that are no dead letters.
   */
  foreign: number;
  /**
   * The dead-letter topic.
   */
  from: string;
  /**
   * Whether the redrive was cut short. The next one continues after what this one has written.
   */
  interrupted: boolean;
  /**
   * The letters that were passed over because their source is deleted or not allowed.
   */
  missing: number;
  /**
   * The offsets of that topic which were covered.
   */
  ranges: LetterRange[];
  /**
   * The number of redriven records, by target topic.
   */
  topics: {
    [k: string]: number;
  };
  /**
   * Problems that did not stop the redrive.
   */
  warnings: string[];
}
/**
 * The results of all checks.
 */
export interface Report {
  /**
   * One section for each subject.
   */
  sections: Section[];
}
/**
 * One section of the `doctor` report: the results of checking one subject, such as a log directory
 * or the topics.
 */
export interface Section {
  /**
   * The subject's name.
   */
  checked: string;
  /**
   * The problems.
   */
  findings: Finding[];
  /**
   * A summary of what was checked.
   */
  seen: string;
}
export interface Resend {
  /**
   * Sends each record to the partition that its dead-letter headers name, without those.
   */
  dead_letters?: boolean;
  /**
   * Only checks and counts.
   */
  dry_run?: boolean;
  /**
   * The records to copy; by default, all that the query selects.
   */
  records?: RecordAddress[] | null;
  /**
   * The destination; by default, the same topic and partition.
   */
  to?: string | null;
}
export interface Resent {
  /**
   * Continues with the remaining records when sent with the same request; null at the end.
   */
  cursor?: string | null;
  /**
   * The records whose dead-letter headers are missing, or name an internal topic.
   */
  skipped: number;
  /**
   * From the dry run of a query. As the first `cursor`, it leaves out what was written since.
   */
  snapshot?: string | null;
  /**
   * The number of records by destination.
   */
  topics: {
    [k: string]: number;
  };
  written: number;
}
/**
 * Which offsets to move, and where.
 */
export interface ResetRequest {
  /**
   * By default, all partitions.
   */
  partitions?: number[] | null;
  to: ResetTarget;
  /**
   * By default, every topic in which a group has an offset, or that a sink reads.
   */
  topic?: string | null;
}
/**
 * Those of `Read`, `Write`, `Delete`, `Alter` and `AlterConfigs` that the caller is allowed.
 */
export interface Rights {
  cluster: string[];
  group: string[];
  topic: string[];
}
/**
 * A reassignment in progress.
 */
export interface RunningMove {
  adding: number[];
  /**
   * The size of the largest replica.
   */
  bytes?: number | null;
  /**
   * The size of the smallest new replica.
   */
  copied_bytes?: number | null;
  partition: number;
  removing: number[];
  replicas: number[];
  topic: string;
}
/**
 * JSON in the shape of the latest schemas of `TOPIC-key` and `TOPIC-value`; null without a schema.
 */
export interface Samples {
  key?: string | null;
  value?: string | null;
}
export interface Session {
  export: boolean;
  login_required: boolean;
  /**
   * Any of `oidc`, `password`, `token` and `certificate`.
   */
  methods: string[];
  /**
   * Null until the caller has logged in.
   */
  principal?: string | null;
  read_only: boolean;
}
/**
 * A setting and its effective value.
 */
export interface Setting {
  /**
   * The valid values, if there are only a few.
   */
  choices: string[];
  description: string;
  /**
   * Whether Kafka lacks it.
   */
  extension: boolean;
  /**
   * Why it has no effect in Ottla, if so.
   */
  ignored?: string | null;
  name: string;
  read_only: boolean;
  sensitive: boolean;
  /**
   * Kafka's name for the origin of the value, such as `DYNAMIC_TOPIC_CONFIG`.
   */
  source: string;
  /**
   * Null if it is unset or sensitive.
   */
  value?: string | null;
}
/**
 * New values by name; null restores the default.
 */
export interface SettingChanges {
  [k: string]: string | null;
}
/**
 * The console's address, and the parameters with which the provider has redirected to it.
 */
export interface SignInCode {
  code?: string | null;
  error?: string | null;
  error_description?: string | null;
  iss?: string | null;
  redirect_uri: string;
  state?: string | null;
}
export interface SignInRedirect {
  /**
   * Where the browser signs in.
   */
  url: string;
}
export interface SignInRequest {
  /**
   * The console's address, which the provider must know.
   */
  redirect_uri: string;
}
export interface StreamedData {
  data?: unknown;
  schema?: string | null;
  schema_id?: number | null;
  schema_version?: number | null;
  subject?: string | null;
  subject_name_strategy?: string | null;
  /**
   * BINARY, JSON, STRING, AVRO, PROTOBUF or JSONSCHEMA; by default, that of the schema.
   */
  type?: string | null;
}
export interface StreamedRecord {
  /**
   * Values are in base64.
   */
  headers?: ProxyHeaderInput[] | null;
  key?: StreamedData | null;
  partition_id?: number | null;
  /**
   * In the form of RFC 3339.
   */
  timestamp?: string | null;
  value?: StreamedData | null;
}
/**
 * Totals over time. A value is null where a part of it is unknown.
 */
export interface Timeline {
  /**
   * Offsets that groups have committed per second.
   */
  consumed: (number | null)[];
  /**
   * Unconsumed records.
   */
  lag: (number | null)[];
  /**
   * The recent change of each group's lag per second; negative while it catches up.
   */
  lag_trends: {
    [k: string]: number;
  };
  /**
   * Offsets appended per second.
   */
  produced: (number | null)[];
  time_ms: number[];
  /**
   * The recent offsets per second of each active topic.
   */
  topic_rates: {
    [k: string]: number;
  };
  /**
   * Whether some series are missing, because there were too many.
   */
  truncated: boolean;
  /**
   * The partitions that `lag` omits: they have records, but no committed offset.
   */
  uncommitted: (number | null)[];
}
/**
 * A row of the topic list.
 */
export interface TopicSummary {
  /**
   * The size of the leaders' logs.
   */
  bytes?: number | null;
  /**
   * Null in a list of more than 500 topics.
   */
  cleanup_policy?: string | null;
  internal: boolean;
  name: string;
  /**
   * The number of partitions without a reachable leader.
   */
  offline: number;
  partition_count: number;
  /**
   * The number of offsets in the logs, which includes markers and compacted records.
   */
  records?: number | null;
  /**
   * The lowest number of replicas of a partition.
   */
  replication_factor: number;
  under_replicated: number;
}
export interface TopicPartitionState {
  bytes?: number | null;
  end_offset?: Int64 | null;
  isr: number[];
  leader?: number | null;
  partition: number;
  replicas: number[];
  start_offset?: Int64 | null;
}
/**
 * A new topic. The broker's defaults apply to what is left out.
 */
export interface TopicCreation {
  name: string;
  partitions?: number | null;
  replication_factor?: number | null;
  settings?: {
    [k: string]: string;
  };
}
export interface TopicGrowth {
  /**
   * The new total.
   */
  partitions: number;
}
/**
 * The recovery of a topic from the backup.
 */
export interface TopicRecovery {
  bytes: number;
  copied_bytes: number;
  /**
   * The log end offset of each partition at the restore point.
   */
  end_offsets: number[];
  /**
   * The name of the new topic.
   */
  name: string;
  /**
   * The time of the restore point.
   */
  point_ms: number;
  /**
   * Why the recovery does not advance.
   */
  problem?: string | null;
  /**
   * `planned`, `running`, `blocked` or `finished`.
   */
  state: string;
  /**
   * The topic's name in the backup.
   */
  topic: string;
  warnings: string[];
}
/**
 * Names a transaction by its first record in one of its partitions.
 */
export interface TransactionStart {
  first_offset: Int64;
  partition: number;
  topic: string;
}
export interface TransactionalId {
  coordinator: number;
  id: string;
  producer_id: Int64;
  state: string;
}
/**
 * The transactions of a cluster.
 */
export interface Transactions {
  ids: TransactionalId[];
  /**
   * One entry for each partition of an open transaction. Null without Describe on all ids.
   */
  open?: OpenTransaction[] | null;
  /**
   * The number of partitions that could not be searched.
   */
  unsearched: number;
}
/**
 * The preview of a trim.
 */
export interface TrimPlan {
  /**
   * The selected partitions.
   */
  partitions: TrimmedPartition[];
  /**
   * The number of offsets to delete; ignored in a request.
   */
  records?: number;
  /**
   * The plan does not apply to a later topic of the same name.
   */
  topic_id: string;
  /**
   * What does not stop the trim; ignored in a request.
   */
  warnings?: string[];
}
/**
 * The trim of one partition.
 */
export interface TrimmedPartition {
  /**
   * The bytes that this frees in all replicas, if any has told; ignored in a request.
   */
  freed_bytes?: number | null;
  new_start: Int64;
  /**
   * The partition.
   */
  partition: number;
  start: Int64;
}
/**
 * Which records to delete; by default, all.
 */
export interface TrimRequest {
  /**
   * The records before the first one of this time, in milliseconds.
   *
   * @default null
   */
  before?: number | null;
  /**
   * @default null
   */
  offset?: Int64 | null;
  /**
   * By default, all partitions.
   *
   * @default null
   */
  partition?: number | null;
}
/**
 * A SCRAM user.
 */
export interface User {
  mechanisms: string[];
  name: string;
}
/**
 * What a user may do. A final `*` makes a name a prefix.
 */
export interface UserRights {
  /**
   * The topics that it may read.
   */
  consume?: string[];
  /**
   * The groups in which it may read those; by default, the one with the user's name.
   */
  groups?: string[];
  /**
   * The topics that it may create and write.
   */
  produce?: string[];
  /**
   * The ids of its transactions.
   */
  transactional_ids?: string[];
}
/**
 * The rights of a new user, and what its client files say.
 */
export interface UserSetup {
  /**
   * The path of the CA's PEM file on the clients' machines. By default, the files contain the
   * listener's CA if the broker has it, and otherwise the system's CAs apply.
   */
  ca_path?: string | null;
  /**
   * Where its clients connect, as `SASL_SSL://host:port`.
   */
  listener: string;
  /**
   * By default, `SCRAM-SHA-512`.
   */
  mechanism?: string | null;
  rights?: UserRights;
}
/**
 * The status is 207 if only some of the records were written.
 */
export interface WrittenRecords {
  records: WrittenRecord[];
  written: number;
}
