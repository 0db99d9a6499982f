// The external services that the workflows of several pages call.
export type Order = { item: string; user: string };

export declare const mail: { send(user: string, text: string, id: string): Promise<void> };
export declare const payments: {
  charge(order: Order, id: string): Promise<string>;
  refund(receipt: string, id: string): Promise<void>;
  void(id: string): Promise<void>;
};
