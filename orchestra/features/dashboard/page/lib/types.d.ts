// The JSON of the masters' answers, as far as the page reads it. protos/orchestra/pb/insight_v1.proto explains
// the first half. A field with a zero value is left out.

type State = "WELL" | "BUSY" | "BAD" | "IDLE" | "LEAVING" | "FAILED";
type Counts = Partial<Record<State, number>>;

interface Ref {
  group?: string;
  kind: string;
  namespace?: string;
  name: string;
}

interface Amounts {
  cores?: number;
  memoryBytes?: number;
  pods?: number;
}

interface PodDot {
  namespace?: string;
  name: string;
  state: State;
  status?: string;
  node?: string;
  outdated?: boolean;
}

interface Card {
  key: string;
  ref: Ref;
  state: State;
  status: string;
  pods?: PodDot[];
  podCount?: number;
  addresses?: string[];
  gatewayUrls?: string[];
  composeService?: string;
  allocatable?: Amounts;
  requested?: Amounts;
  size?: string;
  node?: string;
  copies?: VolumeCopy[];
}

interface VolumeCopy {
  name: string;
  node?: string;
  time: number;
  isMirror?: boolean;
  problem?: string;
}

interface Load {
  key?: string;
  used?: Amounts;
  allocatable?: Amounts;
  disk?: { usedBytes?: number; availableBytes?: number };
}

interface Traffic {
  requestsPerSecond: number;
  clientErrorShare?: number;
  serverErrorShare?: number;
  medianSeconds?: number;
  p95Seconds?: number;
}

interface ClaimUsage {
  claim: string;
  usedBytes?: number;
  sizeBytes?: number;
  availableBytes?: number;
}

interface Problem {
  state: State;
  text: string;
  remedy?: string;
  subject?: Ref;
  since?: number;
}

interface Summary {
  nodes?: Counts;
  applications?: Counts;
  pods?: Counts;
  masters?: { name: string; address?: string; leads?: boolean; state: State }[];
  backupTime?: number;
  problems?: Problem[];
  moreProblems?: number;
  badRoutes?: Record<string, number>;
  hidden?: string[];
}

interface Listing {
  total?: number;
  keys?: string[];
}

interface OverviewUpdate {
  summary?: Summary;
  nodes?: Listing;
  applications?: Listing;
  volumes?: Listing;
  cards?: Card[];
  loads?: Load[];
  traffic?: { cards?: Record<string, Traffic> };
  now: number;
}

interface Mark {
  id: string;
  time: number;
  type: "EVENT" | "CHANGE" | "ROLLOUT" | "FAILOVER";
  subject?: Ref;
  application?: Ref;
  warning?: boolean;
  reason?: string;
  text?: string;
  count?: number;
  user?: string;
  fields?: string[];
}

interface Step {
  depth?: number;
  ref: Ref;
  container?: string;
  state: State;
  text: string;
  advice?: { text: string; commands?: string[] }[];
  events?: Mark[];
  log?: "current" | "previous";
  isEvidence?: boolean;
  isDeleted?: boolean;
  lastLines?: string[];
}

interface Samples {
  times?: number[];
  cores?: number[];
  memoryBytes?: number[];
  receivedBytesPerSecond?: number[];
  sentBytesPerSecond?: number[];
  restarts?: number[];
}

/** A period of which the masters have no history. */
interface Gap {
  since: number;
  until: number;
}

interface Past {
  samples?: Samples;
  marks?: Mark[];
  moreMarks?: number;
  busiest?: { ref: Ref; cores?: number; memoryBytes?: number; restarts?: number }[];
  begins: number;
  gaps?: Gap[];
  now: number;
}

// The rest is Kubernetes' API.

// biome-ignore lint/suspicious/noExplicitAny: each kind has a spec and a status of its own.
type Json = any;

interface Metadata {
  name: string;
  namespace?: string;
  uid: string;
  resourceVersion: string;
  generation?: number;
  creationTimestamp: string;
  deletionTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: { apiVersion: string; kind: string; name: string; uid: string; controller?: boolean }[];
}

interface ApiObject {
  metadata: Metadata;
  [field: string]: Json;
}

interface Column {
  name: string;
  type: string;
  priority: number;
}

/** A served kind, as discovery has it. */
interface Kind {
  group: string;
  version: string;
  kind: string;
  plural: string;
  isNamespaced: boolean;
  verbs: string[];
  subresources: string[];
}

/** The parameters of a request or of a page. Those without a value are left out. */
type Query = Record<string, string | string[] | number | boolean | undefined>;
type Child = import("preact").ComponentChildren;
