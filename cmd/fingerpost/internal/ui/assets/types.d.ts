// Types of the server's responses (keep in sync with calls.go, connections.go, pods.go and problems.go) and of the map.

export interface Outcome {
  status: string;
  reason_code?: string;
  reason_text: string;
  minute: number;
}

/** calls, failed and the latencies (in seconds) cover the last minute. */
export interface Sum {
  calls: number;
  /** Differs from calls if there is less than a minute of data. */
  per_minute: number;
  failed: number;
  /** Canceled calls that neither failed nor succeeded, such as hedges. */
  canceled?: number;
  /** Calls whose status the sidecar did not see, as in gRPC-Web. */
  unseen?: number;
  total: number;
  total_failed: number;
  p50: number;
  p95: number;
  p99: number;
  failures: Outcome[];
  /** Whether enough calls fail to count as a problem. */
  failing: boolean;
}

export interface Workload {
  id: string;
  namespace: string;
  kind: string;
  name: string;
  unreached?: boolean;
}

/** Tunneled or passed-through connections to one port. opened, failed and the rates cover the last minute. */
export interface Connections {
  service: string;
  /** 0 for connections beyond the series limit. */
  port: number;
  encrypted: boolean;
  open: number;
  opened: number;
  failed: number;
  failures: string;
  failing: boolean;
  /** Bytes per second, formatted. */
  sent: string;
  received: string;
}

/** The calls of proxyless clients. Any status other than OK is "not OK", so they never count as failing. */
export interface Proxyless {
  calls_per_second: number;
  not_ok_per_second: number;
}

/** The calls and connections from one workload to another. */
export interface Edge extends Sum {
  from: Workload;
  to: Workload;
  methods: string[];
  /** The latest failed call in the last minute. */
  last?: { ago: number; status: string; reason: string };
  connections?: Connections[];
  proxyless?: Proxyless;
  /** A headless Service whose connections no sidecar parses. */
  headless?: string;
}

export interface Overview {
  asked: string;
  namespace: string;
  age: number;
  pause: number;
  error: string;
  /** Gaps in the metrics that are not problems. */
  missing: string[];
  /** The problems that belong to no edge. */
  warnings: { code: string; severity: 'failure' | 'warning' | 'note'; headline: string; details: string[] }[];
  edges: Edge[];
  demoted: Demotion[];
}

/** A pod that is demoted for one destination. */
export interface Demotion {
  id: string;
  /** The ID of the pod's workload. */
  to: string;
  pod: string;
  reason: string;
  text: string;
}

/** An entry in the list of current problems. */
export interface Problem {
  key: string;
  kind: 'failure' | 'failing' | 'warning' | 'demoted' | 'mended' | 'note';
  /** Number of edges to the root cause. */
  steps?: number;
  /** Orders problems of one kind: the failures in the last minute, or the number of demoted pods. */
  harm: number;
  subject?: string;
  headline: string;
  details: string[];
  edge?: Edge;
}

export interface Party {
  namespace: string;
  workload: string;
  pod?: string;
}

export interface Call {
  agent?: string;
  id: number;
  time: string;
  caller: Party;
  callee: Party;
  address?: string;
  authority: string;
  method: string;
  status: string;
  message?: string;
  reason_text: string;
  cause: string;
  attempts?: number;
  seconds: number;
  deadline?: number;
}

/** A pod's part of the calls to one destination. */
export interface PodShare {
  destination: string;
  name: string;
  share: number;
  /** The weight and its reason; empty for the pods of a hidden namespace. */
  weight: string;
  faulty: boolean;
}

export interface Details {
  pods?: PodShare[];
  methods: (Sum & { method: string })[];
  calls: Call[];
  error: string;
}

export interface Explanation {
  verdict: string;
  facts: { what: string; says: string }[];
}

export type Health = 'failing' | 'mended' | 'some' | 'good' | 'idle';

/** A workload, or a collapsed namespace. */
export interface MapNode {
  id: string;
  name: string;
  namespace: string;
  kind: string;
  /** Number of workloads, if the node is a namespace. */
  workloads: number;
  /** Number of demoted pods. */
  demoted: number;
  /** Calls from the node to itself. */
  inside: MapEdge | null;
  unreached: boolean;
  /** Whether the node had no calls or connections in the last minute. */
  idle: boolean;
}

export interface MapEdge {
  id: string;
  from: string;
  to: string;
  calls: number;
  per_minute: number;
  failed: number;
  canceled: number;
  /** The worst health among its edges. */
  health: Health;
  edges: Edge[];
}

export interface Graph {
  nodes: Map<string, MapNode>;
  edges: Map<string, MapEdge>;
  /** Namespaces that are expanded into workloads. */
  open: Set<string>;
  /** Number of matching edges that are not shown. */
  omitted: number;
}

export interface Point {
  x: number;
  y: number;
}

/** A rectangle around a point. */
export interface Box extends Point {
  width: number;
  height: number;
}

export interface Route {
  /** An SVG path. */
  path: string;
  /** The space that the path's horizontal parts and the label occupy. */
  lanes: Box[];
  label: Point;
}

export interface Layout {
  nodes: Map<string, Box>;
  edges: Map<string, Route>;
}
