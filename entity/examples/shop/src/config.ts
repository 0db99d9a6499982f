export const webPort = Number(process.env.WEB_PORT ?? 3000);
export const paymentsPort = Number(process.env.PAYMENTS_PORT ?? 3001);
export const webhookSecret = process.env.WEBHOOK_SECRET ?? "for local use only";
