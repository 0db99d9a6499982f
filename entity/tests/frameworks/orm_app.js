// Handlers and steps beside Express, MikroORM, OpenTelemetry and bcryptjs. See apps_test.go.
import { AsyncLocalStorage } from "node:async_hooks";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { EntitySchema, MikroORM, RequestContext } from "@mikro-orm/postgresql";
import { context, propagation, trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import bcrypt from "bcryptjs";
import express from "express";
import { Client, EntityError, entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

new NodeTracerProvider().register();
const tracer = trace.getTracer("shop");
const tenant = new AsyncLocalStorage();
const text = { type: "string" };
const Note = new EntitySchema({
  name: "Note",
  properties: { id: { ...text, primary: true }, tenant: text, trace: text },
});
const orm = await MikroORM.init({ clientUrl: process.env.DATABASE_URL, entities: [Note] });

async function save(id) {
  const { traceId } = trace.getActiveSpan().spanContext();
  await orm.em.upsert(Note, { id, tenant: tenant.getStore(), trace: traceId });
}

const order = entity("order", {
  state: {},
  methods: {
    Place: (ctx) => save(`${ctx.key}/handler`),
    Decline: (ctx) =>
      orm.em.transactional(async () => {
        await save(`${ctx.key}/declined`);
        await ctx.emit("declining");
        throw new EntityError(402, "declined");
      }),
    Ping() {},
    Wait: () => sleep(1),
  },
});
const ship = workflow("ship", (run) => run.step("save", () => save(`${run.id}/step`)));
const compute = workflow("compute", (run) =>
  run.step("compute", async ({ signal }) => {
    while (!signal.aborted) {
      for (const end = performance.now() + 20; performance.now() < end;);
      await setImmediate();
    }
  }),
);

const traced = (info, next) => {
  const parent = propagation.extract(context.active(), info.metadata);
  return tracer.startActiveSpan(info.method, {}, parent, (span) =>
    next().finally(() => span.end()),
  );
};
const withEntityManager = (_info, next) => RequestContext.create(orm.em, next);
// A tenant that leaks from another call would win.
const withTenant = (info, next) => tenant.run(tenant.getStore() ?? info.key, next);

await serve([order, ship, compute], { interceptors: [traced, withEntityManager, withTenant] });

const client = new Client();
async function place(key) {
  await Promise.all([
    client.call("order.Place", key),
    client.call("order.Decline", key).catch(() => {}),
    client.workflow(ship, key).run(),
  ]);
  return trace.getActiveSpan().spanContext().traceId;
}

express()
  .post("/ping", (_, response) => response.send("1"))
  .post("/login", async (_, response) => response.send(await bcrypt.hash("secret", 12)))
  .post("/order/:key", async ({ params }, response) =>
    response.send(
      await tenant.run("web", () => tracer.startActiveSpan("web", () => place(params.key))),
    ),
  )
  .listen(process.env.WEB_PORT, "127.0.0.1");
