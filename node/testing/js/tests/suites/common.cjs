// A suite for all three runners. Some of its tests fail on purpose: see runners.test.mjs.
const { Cluster } = require("highwater-test");

/** @param {Record<"describe" | "test" | "beforeAll" | "afterAll" | "beforeEach" | "afterEach", Function>} runner */
module.exports = function defineSuite({ describe, test, beforeAll, afterAll, beforeEach, afterEach }) {
  if (process.env.LEAVE_CLUSTER_OPEN) {
    test("never closes its cluster", () => Cluster.start({ replay: `${__dirname}/unfired.toml` }));
    return;
  }

  describe("shared", () => {
    /** @type {Cluster[]} */
    const clusters = [];
    beforeAll(async () => {
      clusters.push(await Cluster.start(), await Cluster.attach());
    });
    afterAll(() => Promise.all(clusters.map((kafka) => kafka.close())));
    for (const value of ["first", "second"]) {
      test(`sees only the ${value} record`, async () => {
        for (const kafka of clusters) {
          await kafka.send("orders", value);
          await kafka.assertAtLeastOnce("orders", { values: [value] });
        }
      });
    }
  });

  describe("setup", () => {
    beforeEach(() => Promise.reject(new RangeError("no database")));
    test("fails", () => {});
  });

  describe("teardown", () => {
    afterEach(() => Promise.reject(new RangeError("still connected")));
    test("fails", () => {});
  });

  test("body", () => Promise.reject(new RangeError("wrong total")));

  test("twin", () => Promise.reject(new RangeError("first twin")));
  test("twin", () => Promise.reject(new RangeError("second twin")));
  test("twin", () => {});

  test("unawaited", async () => {
    const kafka = await Cluster.forTest();
    kafka.assertAtLeastOnce("orders", { values: ["pizza"] }).catch(() => {});
  });

  test("replay", async () => {
    await Cluster.forTest({ replay: `${__dirname}/unfired.toml` });
  });
};
