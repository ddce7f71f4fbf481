/**
 * The steps, records and tests of the page, as data.rs has written them.
 * @module
 */

/** @typedef {{kind: "client" | "group" | "node" | "test", name: string, role: string}} Lane */
/** @typedef {{name: string, outcome: "failed" | "unfinished" | "passed", first: number, end: number, has_trouble: boolean, steps_left_out: number}} Test */
/** @typedef {[ms: number, lane: number, node: number | null, request: string | null, text: string, mishap: string | null, times: number]} StepRow */
/** @typedef {[step: number, group: string | null]} Visit */
/** @typedef {[name: string, key: string | null, value: string | null, isUncommitted: boolean, written: number, delivered: Visit[], committed: Visit[]]} RecordRow */
/** @typedef {{failed_test: string | null, lanes: Lane[], steps: StepRow[], records: RecordRow[], troubles: [number, string][], cited: number[], tests: Test[], visits_max: number}} ClusterData */

/**
 * @typedef {object} Step
 * @property {Cluster} cluster
 * @property {number} number
 * @property {number} ms
 * @property {Lane} lane
 * @property {Lane | null} node The node that was asked.
 * @property {string | null} request
 * @property {string} text
 * @property {string | null} mishap
 * @property {number} times
 * @property {string | null} trouble The sentence of the injected trouble.
 * @property {boolean} isCited Whether a finding names it.
 * @property {Way[]} records Those that it writes, delivers or commits.
 */

/** @typedef {{cluster: Cluster, name: string, key: string | null, value: string | null, isUncommitted: boolean, written: number, delivered: Visit[], committed: Visit[]}} Way */
/** @typedef {{steps: Step[], nodes: Lane[], records: Way[], byName: Map<string, Way[]>, sections: Section[], visitsMax: number}} Cluster */
/** @typedef {{cluster: Cluster, name: string, outcome: Test["outcome"] | null, steps: Step[], hasTrouble: boolean, leftOut: number, overlaps: boolean}} Section */

/**
 * @param {ClusterData} data
 * @param {string} name What a cluster without tests is called.
 */
export function readCluster(data, name) {
  const nodes = data.lanes.filter((lane) => lane.kind === "node");
  nodes.sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  /** @type {Cluster} */
  const cluster = { steps: [], nodes, records: [], byName: new Map(), sections: [], visitsMax: data.visits_max };
  const troubles = new Map(data.troubles);
  const cited = new Set(data.cited);
  cluster.steps = data.steps.map(([ms, lane, node, request, text, mishap, times], index) => ({
    cluster,
    number: index + 1,
    ms,
    lane: data.lanes[lane],
    node: node === null ? null : data.lanes[node],
    request,
    text,
    mishap,
    times,
    trouble: troubles.get(index + 1) ?? null,
    isCited: cited.has(index + 1),
    records: [],
  }));
  for (const [name, key, value, isUncommitted, written, delivered, committed] of data.records) {
    const way = { cluster, name, key, value, isUncommitted, written, delivered, committed };
    cluster.records.push(way);
    const namesakes = cluster.byName.get(name) ?? [];
    namesakes.push(way);
    cluster.byName.set(name, namesakes);
    for (const step of stepsOf(way)) step.records.push(way);
  }
  cluster.sections = sectionsOf(cluster, data, name);
  return cluster;
}

/** @param {Way} way */
export function stepsOf(way) {
  const numbers = new Set([way.written, ...[...way.delivered, ...way.committed].map(([step]) => step)]);
  return [...numbers].flatMap((number) => way.cluster.steps[number - 1] ?? []);
}

/**
 * The record that a name means at a step. A topic that is created anew uses its offsets again.
 * @param {Cluster} cluster
 * @param {string} name
 * @param {number} step
 */
export function recordNamed(cluster, name, step) {
  const namesakes = cluster.byName.get(name) ?? [];
  return namesakes.findLast((way) => way.written <= step) ?? namesakes.at(0);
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
  const add = (name, outcome, steps, leftOut = 0, overlaps = false) => {
    const hasTrouble = steps.some((step) => step.trouble !== null);
    const section = { cluster, name, outcome, steps, hasTrouble, leftOut, overlaps };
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
    add(test.name, test.outcome, steps, test.steps_left_out, overlaps).hasTrouble ||= test.has_trouble;
    next = Math.max(next, test.end);
  });
  if (next <= cluster.steps.length) add("After the tests", null, cluster.steps.slice(next - 1));
  return sections;
}
