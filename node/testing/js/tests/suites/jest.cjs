require("./common.cjs")(require("@jest/globals"));
