import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const { version } = require("../../package.json");
const protocol = 1;

/**
 * Returns the command meshnode. That of the installed package is not on the PATH of an editor's test
 * runner.
 */
export function findBinary(): string {
  if (process.env.MESHNODE_BINARY) return process.env.MESHNODE_BINARY;
  const { platform, arch } = process;
  const file = platform === "win32" ? "meshnode.exe" : "meshnode";
  try {
    return require.resolve(`meshnode-${platform}-${arch}/bin/${file}`);
  } catch {
    return file;
  }
}

/** Returns the error for a binary that this SDK cannot use. */
export function unusable(binary: string, problem: string): Error {
  return new Error(
    `the harness needs the binary of meshnode ${version}, but ${binary} ${problem}. ` +
      `Install the package meshnode ${version} with its optional dependencies ` +
      "(npm install --include=optional), or set MESHNODE_BINARY to that version's binary",
  );
}

/** Throws unless the binary's first line fits this SDK. A build from source has no release. */
export function checkGreeting(binary: string, greeting?: { protocol?: number; version?: string }) {
  const release = /^v(\d+\.\d+\.\d+)$/.exec(greeting?.version ?? "")?.[1];
  if (greeting?.protocol !== protocol || (release && release !== version)) {
    throw unusable(binary, `is ${greeting?.version ?? "another program, or an older version"}`);
  }
}
