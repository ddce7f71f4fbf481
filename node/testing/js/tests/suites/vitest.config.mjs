export default { test: { setupFiles: ["highwater-test/vitest"], include: ["vitest.mjs"], testTimeout: 60_000 } };
