// express-session with its in-memory store and a secure cookie, which needs X-Forwarded-Proto.
import express from "express";
import session from "express-session";

const app = express();
app.set("trust proxy", "loopback");
app.use(
  session({ secret: "test", resave: false, saveUninitialized: true, cookie: { secure: true } }),
);
app.post("/count", (req, res) => {
  req.session.count = (req.session.count ?? 0) + 1;
  res.send(String(req.session.count));
});
app.listen(process.env.PORT, "127.0.0.1");
