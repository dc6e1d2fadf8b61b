// Compiles only if openapi-typescript finds exact types for the pop response and the queue options.

import createClient from "openapi-fetch";
import type { paths } from "./api.js";

const client = createClient<paths>();

const popped = await client.GET("/api/v1/pop/queue/{queue}", { params: { path: { queue: "orders" } } });
popped.data?.messages[0].transactionId satisfies string | undefined;
// @ts-expect-error An offset is a number.
popped.data?.messages[0].offset satisfies string | undefined;

const configured = await client.POST("/api/v1/configure", { body: { queue: "orders", options: { leaseTime: 5 } } });
configured.data?.options.retryBackoff satisfies number | undefined;
// @ts-expect-error There is no such preset.
await client.POST("/api/v1/configure", { body: { queue: "orders", options: { preset: "fast" } } });
