// The parts of the commands' JSON that the page uses. Only the type check of the tests reads this file.

declare const uPlot: typeof import("uplot");

/** What a view gives to `main.js`. */
interface View {
  title: string;
  elements: Node[];
  /** The topic or the group that its actions change. */
  subject?: { topic: string } | { group: string };
  /** It may show nothing without a login, so the form is not folded. */
  needsLogin?: boolean;
  /** Asks the broker, and returns the milliseconds until it should be asked again. */
  load(): Promise<number>;
  /** Shows what was loaded, with the options of the address. */
  draw(): void;
}

/** One tab on the page of a topic. */
interface Tab extends Omit<View, "title"> {
  /** The forms that belong to this tab. They stand beside the actions of the whole topic. */
  actions?: { element: HTMLElement; draw(): unknown }[];
  /** Forgets what was loaded, and loads it again. */
  restart?(): void;
}

interface Routes {
  cluster: Cluster;
  traffic: Sample[];
  topics: ListedTopic[];
  topic: [Topic];
  settings: Setting[];
  why: Why;
  groups: ListedGroup[];
  group: [Group];
  lag: GroupLag[];
  session: Access;
  records: Found;
  broker: Setting[];
  acls: Acl[];
  users: User[];
  clients: Clients;
  history: Changes;
  limits: PrefixLimits[];
}

interface Actions {
  produce: { partition: number; offset: number; key_schema_id?: number; value_schema_id?: number };
  create: { name: string };
  preview: { moves: Move[]; time_ms: number | null };
  reset: Move[];
  "empty-topic": unknown;
  "delete-topic": unknown;
  "alter-topic": unknown;
  "delete-group": unknown;
}

interface Move {
  partition: number;
  before: number | null;
  after: number;
}

type Acl = Record<"principal" | "permission" | "operation" | "resource" | "name" | "pattern" | "host", string>;

interface User {
  user: string;
  mechanisms: string[];
}

interface Cluster {
  cluster_id: string;
  controller: number | null;
  healthy: boolean;
  problems: string[];
  warnings: string[];
  brokers: Broker[];
  topics: number;
  partitions: number;
}

interface Broker {
  id: number;
  host: string;
  port: number;
  rack: string | null;
  leaders: number;
  replicas: number;
  fenced: boolean;
  state: string;
  version: string | null;
  disks: Disk[];
  traffic: Sample | null;
}

interface Disk {
  path: string;
  online: boolean;
  size_bytes: number;
  total_bytes: number | null;
  usable_bytes: number | null;
}

interface Sample {
  at_ms: number;
  records_in: number;
  bytes_in: number;
  records_out: number;
  bytes_out: number;
  missing_brokers?: number[];
}

interface Usage {
  size_bytes?: number;
  size_is_incomplete?: boolean;
  records_per_second?: number;
}

interface RecordCount {
  records?: number;
  records_are_incomplete?: boolean;
}

interface ListedTopic extends Usage, RecordCount {
  name: string;
  partitions: number;
  replication_factor: number;
  leaderless_partitions: number;
  under_replicated_partitions: number;
  under_min_isr_partitions?: number;
  cleanup_policy?: string;
  retention_ms?: number;
  retention_bytes?: number;
  mirror?: Mirror;
}

interface Mirror {
  source_cluster_id: string;
  lost: { partition: number; start: number; end: number }[];
  stopped: { partition: number; problem: string; repair: string }[];
}

interface Topic {
  id: string;
  replication_factor: number;
  partitions: Partition[];
  configs: Record<string, string | null>;
  mirror?: Mirror;
}

interface Partition extends Usage {
  partition: number;
  leader: number | null;
  replicas: number[];
  isr: number[];
  under_min_isr?: boolean;
  start_offset: number | null;
  end_offset: number | null;
  tiers?: { local_start: number; local_size_bytes: number; remote: { size_bytes: number } | null };
  error?: string;
}

interface Setting {
  key: string;
  value: string | null;
  source: string;
  is_hidden?: boolean;
}

interface Why {
  leader: number | null;
  led: boolean;
  leader_epoch: number;
  why: string;
  adding: number[];
  removing: number[];
  recovering: boolean;
  replicas: { broker: number; state: string; member: string | null; standing: string | null; preferred: boolean }[];
  audit: Change[];
}

type Change = Record<"at" | "who" | "what", string>;

interface Changes {
  entries: Change[];
  left_out: number;
  begins: string | null;
  has_gaps: boolean;
}

interface Clients {
  clients: Client[];
  has_only_own: boolean;
  offline_brokers: number[];
}

interface Client {
  user: string | null;
  client_id: string;
  host: string;
  software: string | null;
  connections: number;
  requests_per_second: number;
  bytes_in_per_second: number;
  bytes_out_per_second: number;
  throttled_seconds: number;
  denials: number;
  failed_logins: number;
  writes: string[];
  reads: string[];
  has_more_topics: boolean;
  brokers: number[];
}

interface PrefixLimits {
  prefix: string;
  limits: Record<string, string>;
  partitions: number;
  bytes: number;
  replicas: number | null;
  retention_ms: number | null;
  breaches: string[];
  fullest_broker: number | null;
}

interface ListedGroup {
  group: string;
  type: string;
  state: string;
}

interface Group extends ListedGroup {
  coordinator: number;
  assignor: string;
  members: {
    member: string;
    client: string;
    host: string;
    assignment: Record<string, number[]> | null;
    standby?: Record<string, number[]>;
  }[];
  rebalances?: Rebalance[];
}

interface Rebalance {
  at: string;
  reason: string;
  member: string | null;
  client_reason: string | null;
}

interface GroupLag {
  has_hidden_topics?: boolean;
  group: string;
  state: string;
  error?: string;
  lag: number;
  unknown_partitions: number;
  partitions: PartitionLag[];
}

interface PartitionLag {
  topic: string;
  partition: number;
  committed: number | null;
  end: number | null;
  lag: number | null;
  behind_ms: number | null;
  client: string | null;
  host: string | null;
  other_consumers?: { client: string; host: string }[];
  lag_max?: number;
  still_ms?: number;
  has_read_all?: boolean;
  warning?: string;
  open_transaction?: OpenTransaction;
  error?: string;
}

interface OpenTransaction {
  last_stable_offset: number;
  producer_id: number | null;
  transactional_id: string | null;
  age_ms: number | null;
}

type Access = RecordAccess & {
  logged_in_as: string | null;
  offers_login: boolean;
  actions: (keyof Actions)[];
  overview: boolean;
  has_acls: boolean;
};

type RecordAccess = { records: "open" } | { records: "login"; user: string | null } | { records: "unavailable"; reason: string };

type Bytes = string | { base64: string } | null;

interface KafkaRecord {
  partition: number;
  offset: number;
  timestamp: number | null;
  key: Bytes;
  value: Bytes;
  headers: { key: Bytes; value: Bytes }[];
  transaction?: string;
  key_decoded?: Decoded;
  value_decoded?: Decoded;
}

interface Decoded {
  schema_id?: number;
  schema_guid?: string;
  /** As text: see `api.js`. */
  json?: string;
  error?: string;
}

interface Found {
  records: KafkaRecord[];
  searched: number;
  left: number;
  next: string;
  previous: string;
  seeking: string | null;
  from_ms: number | null;
  hint: string | null;
  deleted: number;
  at_end: boolean;
  at_start: boolean;
  failed: [number, string][];
  leaderless: number[];
  too_large: [number, number][];
  undecoded: string | null;
  topic_id: string;
}
