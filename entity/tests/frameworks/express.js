import express from "express";
import { Client } from "meshnode";

const client = new Client();

express()
  .get("/", async (request, response) => {
    const user = client.withToken(request.headers.cookie?.split("=")[1] ?? null);
    response.send(`[${await user.call("profile.Who", "k").catch((error) => error.status)}]`);
  })
  .listen(process.env.PORT, "127.0.0.1");
