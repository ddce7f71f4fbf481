// Runs suites/common.cjs with each test runner under `highwater test`, and checks what the fixture has reported.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { test } from "node:test";

const SUITES = resolve(import.meta.dirname, "suites");
const RUNNERS = [
  { file: "node.cjs", command: "node --import highwater-test/node-test --test node.cjs", summary: /fail 7/ },
  { file: "jest.cjs", command: "jest", summary: /7 failed, 3 passed/ },
  { file: "vitest.mjs", command: "vitest run", summary: /7 failed \| 3 passed/ },
];
const ERRORS = {
  body: /^RangeError: wrong total/,
  replay: /refunds/,
  "setup > fails": /^RangeError: no database/,
  "teardown > fails": /^RangeError: still connected/,
  twin: /first twin/,
  "twin (2)": /second twin/,
  unawaited: /missing await/,
};

for (const { file, command, summary } of RUNNERS) {
  test(`${command} reports each failed test with its error`, () => {
    // With NODE_TEST_CONTEXT, the inner `node --test` would act as a child of this one.
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, NO_COLOR: "1" };
    const flags = ["test", "--json", "--", ...command.split(" ")];
    const run = spawnSync(process.env.HIGHWATER_BIN || "highwater", flags, { cwd: SUITES, env, encoding: "utf8" });
    assert.equal(run.status, 1, run.stderr);
    /** @type {{ output: string, failures: { test: string, error: { text: string } }[] }} */
    const report = JSON.parse(run.stdout);
    assert.match(readFileSync(resolve(SUITES, report.output), "utf8"), summary);
    const errors = Object.fromEntries(report.failures.map(({ test, error }) => [test, error.text]));
    assert.deepEqual(Object.keys(errors).sort(), Object.keys(ERRORS).map((name) => `${file} > ${name}`));
    for (const [name, pattern] of Object.entries(ERRORS)) assert.match(errors[`${file} > ${name}`], pattern);
  });

  test(`${command} checks the replay of a cluster that stays open`, () => {
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, LEAVE_CLUSTER_OPEN: "1" };
    const run = spawnSync(command, { cwd: SUITES, env, encoding: "utf8", shell: true });
    assert.equal(run.status, 1, run.stdout);
    assert.match(run.stdout + run.stderr, /tested nothing/);
  });
}
