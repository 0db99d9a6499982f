export const catalog = {
  mug: { price: 12, supply: 500 },
  kettle: { price: 45, supply: 200 },
  teapot: { price: 30, supply: 5 },
};

export type Product = keyof typeof catalog;
export type Item = { product: Product; quantity: number };

export const total = (items: Item[]) =>
  items.reduce((sum, item) => sum + catalog[item.product].price * item.quantity, 0);
