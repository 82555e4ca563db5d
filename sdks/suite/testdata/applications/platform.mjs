// Calls the recipe's function for each HTTP request.
import { createServer } from "node:http";
import process from "node:process";

import { handler } from "./handler.mjs";

createServer(async (request, response) => {
  const [seat, buyer] = request.url.split("/").slice(2);
  const { statusCode, body } = await handler({ seat: Number(seat), buyer });
  response.writeHead(statusCode).end(body);
}).listen(Number(process.env.PORT), "127.0.0.1");
