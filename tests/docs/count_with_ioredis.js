// Twenty callers share one connection of ioredis, with its default options, and count until standard input ends.
// Usage: node count_with_ioredis.js PORT
const Redis = require("ioredis");

const CALLERS = 20;
const PAUSE_MS_MAX = 20;

const redis = new Redis(Number(process.argv[2]), "127.0.0.1");
const seen = { answered: 0, errors: [], connections: 0 };
let isOver = false;

redis.on("ready", () => seen.connections++);
process.stdin.on("end", () => (isOver = true)).resume();

async function count() {
  while (!isOver) {
    try {
      await redis.incr("count");
      seen.answered++;
    } catch (error) {
      seen.errors.push(error.message);
    }
    await new Promise((resolve) => setTimeout(resolve, Math.random() * PAUSE_MS_MAX));
  }
}

Promise.all(Array.from({ length: CALLERS }, count)).then(() => {
  console.log(JSON.stringify(seen));
  redis.disconnect();
});
