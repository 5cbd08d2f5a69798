// Runs a statement with a parameter at the URL in the first argument.
const { Client } = require("pg");

const client = new Client(process.argv[2]);
client.connect()
    .then(() => client.query("SELECT count(*) FROM secrets WHERE n > $1", [0]))
    .then(() => client.end());
