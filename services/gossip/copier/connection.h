/* The TCP connection of a path. No function waits. Those that return false have found the end of the connection. */
#pragma once

#include "tls.h"

/* The most bytes for one write, and of one read. */
enum { CONNECTION_BYTES = 1 << 18 };

struct connection {
	int socket;
	struct tls *tls;
	uint8_t *unsent; /* what a full socket did not take */
	size_t unsent_at, unsent_length;
};

/* Whether it can carry datagrams. */
bool connection_is_open(const struct connection *connection);

bool connection_write(struct connection *connection, const uint8_t *text, size_t length);

/* Sends more of `unsent`. */
bool connection_flush(struct connection *connection);

/* `text` needs room for CONNECTION_BYTES and two records. */
bool connection_read(struct connection *connection, struct bytes *text);

/* The same for bytes that were read from the socket already. */
bool connection_take(struct connection *connection, const uint8_t *bytes, size_t length, struct bytes *text);

/* Leaves the socket open. */
void connection_free(struct connection *connection);
