/**
 * The steps, records and tests of the page, as page_data.rs has written them.
 * @module
 */

/** @typedef {{kind: "client" | "group" | "node" | "test", name: string, role: string}} Lane */
/** @typedef {{name: string, outcome: "failed" | "unfinished" | "passed", first: number, end: number, has_fault: boolean, steps_left_out: number}} Test */
/** @typedef {[ms: number, lane: number, node: number | null, request: string | null, text: string, disruption: string | null, times: number]} StepRow */
/** @typedef {[step: number, group: string | null]} RecordEvent */
/** @typedef {[name: string, key: string | null, value: string | null, isUncommitted: boolean, written: number, delivered: RecordEvent[], committed: RecordEvent[]]} RecordRow */
/** @typedef {{failed_test: string | null, lanes: Lane[], steps: StepRow[], records: RecordRow[], faults: [number, string][], tests: Test[], events_max: number}} ClusterData */

/**
 * @typedef {object} Step
 * @property {Cluster} cluster
 * @property {number} number
 * @property {number} ms
 * @property {Lane} lane
 * @property {Lane | null} node The node that received the request.
 * @property {string | null} request
 * @property {string} text
 * @property {string | null} disruption
 * @property {number} times
 * @property {string | null} fault The sentence of the injected fault.
 * @property {boolean} isCited Whether a finding names it.
 * @property {RecordHistory[]} records The records that the step writes, delivers or commits.
 */

/** @typedef {{cluster: Cluster, name: string, key: string | null, value: string | null, isUncommitted: boolean, written: number, delivered: RecordEvent[], committed: RecordEvent[]}} RecordHistory */
/** @typedef {{steps: Step[], nodes: Lane[], records: RecordHistory[], byName: Map<string, RecordHistory[]>, sections: Section[], eventsMax: number}} Cluster */
/** @typedef {{cluster: Cluster, name: string, outcome: Test["outcome"] | null, steps: Step[], hasFault: boolean, omitted: number, overlaps: boolean}} Section */

/**
 * @param {ClusterData} data
 * @param {string} name The section title for a cluster without tests.
 */
export function readCluster(data, name) {
  const nodes = data.lanes.filter((lane) => lane.kind === "node");
  nodes.sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  /** @type {Cluster} */
  const cluster = { steps: [], nodes, records: [], byName: new Map(), sections: [], eventsMax: data.events_max };
  const faults = new Map(data.faults);
  cluster.steps = data.steps.map(([ms, lane, node, request, text, disruption, times], index) => ({
    cluster,
    number: index + 1,
    ms,
    lane: data.lanes[lane],
    node: node === null ? null : data.lanes[node],
    request,
    text,
    disruption,
    times,
    fault: faults.get(index + 1) ?? null,
    isCited: false,
    records: [],
  }));
  for (const [name, key, value, isUncommitted, written, delivered, committed] of data.records) {
    const record = { cluster, name, key, value, isUncommitted, written, delivered, committed };
    cluster.records.push(record);
    const sameName = cluster.byName.get(name) ?? [];
    sameName.push(record);
    cluster.byName.set(name, sameName);
    for (const step of stepsOf(record)) step.records.push(record);
  }
  cluster.sections = sectionsOf(cluster, data, name);
  return cluster;
}

/** @param {RecordHistory} record */
export function stepsOf(record) {
  const numbers = new Set([record.written, ...[...record.delivered, ...record.committed].map(([step]) => step)]);
  return [...numbers].flatMap((number) => record.cluster.steps[number - 1] ?? []);
}

/**
 * Resolves a record name at a step. Names can repeat, because a recreated topic reuses offsets.
 * @param {Cluster} cluster
 * @param {string} name
 * @param {number} step
 */
export function recordNamed(cluster, name, step) {
  const sameName = cluster.byName.get(name) ?? [];
  return sameName.findLast((record) => record.written <= step) ?? sameName.at(0);
}

/**
 * A section for each test, and for the requests between tests.
 * @param {Cluster} cluster
 * @param {ClusterData} data
 * @param {string} name
 */
function sectionsOf(cluster, data, name) {
  /** @type {Section[]} */
  const sections = [];
  /**
   * @param {string} name
   * @param {Section["outcome"]} outcome
   * @param {Step[]} steps
   */
  const add = (name, outcome, steps, omitted = 0, overlaps = false) => {
    const hasFault = steps.some((step) => step.fault !== null);
    const section = { cluster, name, outcome, steps, hasFault, omitted, overlaps };
    sections.push(section);
    return section;
  };
  if (data.tests.length === 0) {
    add(data.failed_test ?? name, data.failed_test === null ? null : "failed", cluster.steps);
    return sections;
  }
  let next = 1;
  data.tests.forEach((test, index) => {
    const between = cluster.steps.slice(next - 1, test.first - 1);
    const hasRequests = between.some((step) => step.request !== null);
    if (hasRequests) add(index === 0 ? "Before the tests" : "Between tests", null, between);
    const steps = cluster.steps.slice((hasRequests ? test.first : Math.min(next, test.first)) - 1, test.end - 1);
    const overlaps = test.first < next || (data.tests[index + 1]?.first ?? Infinity) < test.end;
    add(test.name, test.outcome, steps, test.steps_left_out, overlaps).hasFault ||= test.has_fault;
    next = Math.max(next, test.end);
  });
  if (next <= cluster.steps.length) add("After the tests", null, cluster.steps.slice(next - 1));
  return sections;
}
