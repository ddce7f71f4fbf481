import * as vitest from "vitest";
import defineSuite from "./common.cjs";

defineSuite(vitest);
