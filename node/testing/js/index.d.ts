/// <reference types="node" />

/** Strings are encoded as UTF-8. */
export type Data = string | Uint8Array;
export type Settings = Record<string, string | number | boolean>;

export interface TestOptions {
  /** The context that node:test or Vitest passes to the test. Only concurrent tests need it. */
  context?: object;
}

export interface ClusterOptions {
  /** By default one, or the number in the replay file. */
  nodes?: number;
  /** Broker settings, such as `num.partitions`. */
  settings?: Settings;
  /** The path of a replay file. */
  replay?: string;
  /** The first node's port. By default a free one. */
  port?: number;
  tls?: boolean;
  /** `user:password`, if clients must authenticate. */
  credentials?: string;
  webUi?: boolean;
}

export interface SendOptions {
  key?: Data | null;
  headers?: Record<string, Data | null>;
  partition?: number;
}

/** Set at most one of `count`, `values` and `keys`. An item that is listed twice must occur twice. */
export interface Expected extends TestOptions {
  count?: number;
  values?: readonly Data[];
  keys?: readonly Data[];
  /** 30,000 by default. The test's own timeout must be longer. */
  timeoutMs?: number;
  /** Includes the records that were stored before the test began. */
  fromBeginning?: boolean;
}

export interface RecordPosition {
  partition: number;
  offset: number;
}

export interface StoredRecord extends RecordPosition {
  key: Buffer | null;
  value: Buffer | null;
  headers: { key: string; value: Buffer | null }[];
}

/** The fields of a fault, as in a replay file: nth, times, client, group, topic, partition, ms, error. */
export type FaultFields = Record<string, string | number | boolean>;

/** A Kafka-compatible cluster with its data in memory. It never outlives the process that started it. */
export class Cluster {
  private constructor();

  /** Starts a cluster that closes when the running test ends. It needs the setup line for your test runner. */
  static forTest(options?: ClusterOptions & TestOptions): Promise<Cluster>;
  /** Starts a cluster that tests share until you call `close`. */
  static start(options?: ClusterOptions): Promise<Cluster>;
  /** Returns the cluster that `highwater test` has started for this run. `close` leaves it running. */
  static attach(): Promise<Cluster>;

  /** The comma-separated addresses for the code under test. Faults hit its requests. */
  readonly bootstrap: string;
  /** `bootstrap` as a list. */
  readonly brokers: string[];
  /** The addresses for the test's own clients. No fault hits their requests. */
  readonly faultFreeBootstrap: string;
  /** `faultFreeBootstrap` as a list. */
  readonly faultFreeBrokers: string[];
  /** `bootstrap.servers` and the settings for TLS and authentication, under librdkafka's names. */
  readonly clientSettings: Record<string, string>;
  /** `clientSettings` with the fault-free address. */
  readonly faultFreeClientSettings: Record<string, string>;
  /** The environment variables in which a service finds the cluster, such as `KAFKA_BROKERS`. */
  readonly variables: Record<string, string>;
  /** The URL of the schema registry. */
  readonly schemaRegistry: string;
  /** The URL for records over HTTP. */
  readonly restProxy: string;
  /** The URL of the web UI, with `webUi: true`. */
  readonly webUi: string | null;

  /** Creates a topic, and waits until all nodes know it. */
  createTopic(name: string, partitions?: number, settings?: Settings): Promise<void>;
  /** Writes a record through the fault-free address, and waits until it is stored. A null value is a tombstone. */
  send(topic: string, value: Data | null, options?: SendOptions): Promise<RecordPosition>;
  /** Waits for the expected records, by default for one. Returns all records stored since the test began. */
  waitFor(topic: string, expected?: Expected): Promise<StoredRecord[]>;
  /** Like `waitFor`, but also fails on a record that is not listed. Duplicates and any order are allowed. */
  assertAtLeastOnce(topic: string, expected: Omit<Expected, "count">): Promise<StoredRecord[]>;

  /** Injects any fault. */
  fault(request: string, effect: string, fields?: FaultFields): Promise<void>;
  /** Refuses the next requests of a kind, such as "OffsetCommit". */
  failNext(request: string, times?: number, fields?: FaultFields): Promise<void>;
  /** Executes the next request of a kind, and closes its connection instead of responding. */
  loseResponse(request: string, fields?: FaultFields): Promise<void>;
  /** Ends all faults for the rest of the test, and waits until the cluster has recovered. */
  endFaults(): Promise<void>;
  /** Keeps the faults of seeds and replay files from these requests, such as "client=shop". */
  spare(requests: string): Promise<void>;
  /** Restricts the faults of seeds and replay files to these requests. Repeated calls add requests. */
  only(requests: string): Promise<void>;

  /** Returns the node that leads a partition. During an election it waits for the winner. */
  leader(topic: string, partition?: number): Promise<number>;
  /** Kills a node as `kill -9` does. The node keeps its data and its port. */
  kill(node: number): Promise<void>;
  /** Starts a node again, after killing it if it runs. */
  restart(node: number): Promise<void>;
  /** Isolates a node from clients and other nodes. Its connections stay open and silent. */
  isolate(node: number): Promise<void>;
  /** Reconnects an isolated node. */
  heal(node: number): Promise<void>;
  /** Ends the sessions of a group's members with this `client.id` or member id. */
  expireMember(group: string, member: string): Promise<void>;
  /** Skips time on the brokers. Group members do not expire. */
  advance(ms: number): Promise<void>;

  /** Returns the timeline so far. */
  timeline(): Promise<Record<string, any>>;
  /** Stops the cluster. Rejects if the cluster replays a file and none of the file's faults has fired. */
  close(): Promise<void>;
}
