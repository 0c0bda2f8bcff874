// An MCP server. Its tool creates one order, no matter how often the model calls it in one run.
//
// A model may repeat a slow call, and would choose a new key each time. So idempotentTool() derives
// the key from the agent's run, the tool and its arguments. To allow two identical orders, add an
// argument that tells them apart. The run is identified by _meta: { run: id } in each call, or else
// by the transport's session. On stdio there is no session, so this server sets the option run.
//
// The derived key does not depend on the secret, so somebody who has the table and a run's id can
// test guesses of the arguments. If a tool takes a password or a PIN, give each run a random id
// that you do not store.
//
// Your agent starts the server with AGENT_USER, the id of the user for whom it acts, and with
// AGENT_RUN. It sets the same values to continue a run. It also has to pass IDEMPOTENCY_SECRET,
// because an MCP client hands only a few of its own variables on to a server.
import { McpServer } from '@modelcontextprotocol/sdk/server/mcp.js';
import { StdioServerTransport } from '@modelcontextprotocol/sdk/server/stdio.js';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { z } from 'zod';

if (!process.env.AGENT_USER) throw new Error('Set AGENT_USER to the id of the user.');

const { pool, idempotentTool } = idempotency(new pg.Pool({ database: 'shop' }), {
  atomic: true,
  principal: () => process.env.AGENT_USER,
  run: () => process.env.AGENT_RUN,
});
const server = new McpServer({ name: 'shop', version: '1.0.0' });
const registerTool = idempotentTool(server);

const inputSchema = { sku: z.string(), quantity: z.number().int() };
registerTool(
  'create_order',
  { description: 'Orders a product.', inputSchema },
  async ({ sku, quantity }) => {
    const {
      rows: [order],
    } = await pool.query(
      'INSERT INTO orders (sku, quantity) VALUES ($1, $2) RETURNING id, sku, quantity',
      [sku, quantity],
    );
    return { content: [{ type: 'text', text: JSON.stringify(order) }] };
  },
);
await server.connect(new StdioServerTransport());
