module.exports = { testEnvironment: "highwater-test/jest", testMatch: ["**/jest.cjs"], testTimeout: 60_000 };
