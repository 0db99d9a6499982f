#!/usr/bin/env node
// The command "meshnode" of the npm package. It runs the binary of this platform's package.
import { spawn } from "node:child_process";
import { createRequire } from "node:module";
import { constants } from "node:os";

const windows = process.platform === "win32";
const name = `meshnode-${process.platform}-${process.arch}`;

function fail(message) {
  console.error(`meshnode: ${message}`);
  process.exit(1);
}

function findBinary() {
  try {
    return createRequire(import.meta.url).resolve(`${name}/bin/meshnode${windows ? ".exe" : ""}`);
  } catch {
    fail(
      `the package ${name} is missing; reinstall meshnode with its optional dependencies, ` +
        "from a build that includes this platform",
    );
  }
}

// On Windows, the console delivers Ctrl-C to the child, and kill would end it without a drain.
const signals = windows
  ? ["SIGINT", "SIGBREAK"]
  : ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2"];
for (const signal of signals) process.on(signal, () => windows || child.kill(signal));

const child = spawn(findBinary(), process.argv.slice(2), { stdio: "inherit" });
// npm forwards a signal only to the shell that runs its script, and some shells exit without
// passing it on.
const isForegroundScript = /^["']?meshnode\b[^&]*$/.test(process.env.npm_lifecycle_script ?? "");
if (isForegroundScript && !windows) {
  const parent = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(timer);
    if (!child.killed) child.kill("SIGTERM"); // a second signal would abort the drain
  }, 200);
}
child.on("error", (error) => fail(error.message));
child.on("exit", (status, signal) => {
  if (signal) {
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  }
  // Node.js survives some signals, such as SIGPIPE.
  process.exit(status ?? 128 + constants.signals[signal]);
});
