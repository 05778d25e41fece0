// A shop with one product. Its SQL database is in memory, so the worker runs in the same process.
const vendure = require("@vendure/core");
const { BullMQJobQueuePlugin } = require("@vendure/job-queue-plugin/package/bullmq");

const redis = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };

async function main() {
  const app = await vendure.bootstrap({
    apiOptions: { hostname: "127.0.0.1", port: Number(process.env.PORT) },
    authOptions: { superadminCredentials: { identifier: "admin", password: "only-for-this-test" } },
    dbConnectionOptions: { type: "sqljs", synchronize: true },
    paymentOptions: { paymentMethodHandlers: [] },
    plugins: [
      vendure.DefaultSearchPlugin.init({}),
      vendure.RedisCachePlugin.init({ redisOptions: redis }),
      BullMQJobQueuePlugin.init({ connection: { ...redis, maxRetriesPerRequest: null } }),
    ],
  });
  await app.get(vendure.Populator).populateInitialData({
    defaultLanguage: "en",
    defaultZone: "Europe",
    countries: [{ name: "Austria", code: "AT", zone: "Europe" }],
    taxRates: [{ name: "Standard", percentage: 20 }],
    shippingMethods: [],
    paymentMethods: [],
    collections: [],
  });
  const context = await app.get(vendure.RequestContextService).create({ apiType: "admin" });
  const translations = [{ languageCode: "en", name: "teapot", slug: "teapot", description: "" }];
  const product = await app.get(vendure.ProductService).create(context, { translations });
  const variant = { productId: product.id, sku: "T1", price: 2300, translations };
  await app.get(vendure.ProductVariantService).create(context, [variant]);
  await app.get(vendure.JobQueueService).start();
  console.log("the shop is open");
}

main();
