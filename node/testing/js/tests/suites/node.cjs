const { describe, test, before, after, beforeEach, afterEach } = require("node:test");

require("./common.cjs")({ describe, test, beforeAll: before, afterAll: after, beforeEach, afterEach });
