// The load of tests/bench/failed_requests.py, through node-postgres and its pool.
const { Pool } = require("pg");

const [size, intervalMs, first] = process.argv.slice(3).map(Number);
const pool = new Pool({
    connectionString: process.argv[2], max: size, idleTimeoutMillis: 0,
    connectionTimeoutMillis: 10000, keepAlive: true, keepAliveInitialDelayMillis: 5000,
});
// An idle connection that breaks leaves the pool, and fails no request.
pool.on("error", () => {});

async function request(number) {
    const began = Date.now();
    const error = await pool.query("INSERT INTO orders VALUES ($1)", [number]).then(() => "", String);
    console.log(number, began, Date.now(), error.replaceAll("\n", " "));
}

async function main() {
    const clients = await Promise.all(Array.from({ length: size }, () => pool.connect()));
    clients.forEach((client) => client.release());
    const began = Date.now();
    const requests = [];
    const timer = setInterval(() => {
        while (requests.length * intervalMs < Date.now() - began) requests.push(request(first + requests.length));
    }, intervalMs / 3);
    await new Promise((resolve) => process.stdin.on("end", resolve).resume());
    clearInterval(timer);
    await Promise.all(requests);
    process.exit();
}

main();
