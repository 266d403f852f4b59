#include "connection.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

/* A path writes no datagrams while bytes are unsent. Only a peer that provokes answers of TLS can reach this limit. */
enum { MOST_UNSENT = 2 * CONNECTION_BYTES };

bool connection_is_open(const struct connection *connection)
{
	return tls_is_open(connection->tls);
}

/* Returns how many bytes the socket took, or -1. */
static ssize_t offer(const struct connection *connection, const uint8_t *bytes, size_t length)
{
	ssize_t sent = send(connection->socket, bytes, length, MSG_DONTWAIT | MSG_NOSIGNAL);
	return sent < 0 && errno == EAGAIN ? 0 : sent;
}

static bool put(struct connection *connection, const uint8_t *bytes, size_t length)
{
	ssize_t sent = connection->unsent || !length ? 0 : offer(connection, bytes, length);
	if (sent < 0)
		return false;
	size_t rest = length - (size_t)sent;
	if (!rest)
		return true;
	if (connection->unsent_length + rest > MOST_UNSENT)
		return false;
	connection->unsent = realloc(connection->unsent, connection->unsent_length + rest);
	if (!connection->unsent)
		abort();
	memcpy(connection->unsent + connection->unsent_length, bytes + sent, rest);
	connection->unsent_length += rest;
	return true;
}

bool connection_flush(struct connection *connection)
{
	if (!connection->unsent)
		return true;
	ssize_t sent = offer(connection, connection->unsent + connection->unsent_at, connection->unsent_length - connection->unsent_at);
	if (sent < 0)
		return false;
	connection->unsent_at += (size_t)sent;
	if (connection->unsent_at == connection->unsent_length) {
		free(connection->unsent);
		connection->unsent = NULL;
		connection->unsent_at = connection->unsent_length = 0;
	}
	return true;
}

bool connection_write(struct connection *connection, const uint8_t *text, size_t length)
{
	uint8_t room[CONNECTION_BYTES + TLS_RECORD];
	struct bytes records = {room, 0, sizeof room};
	return tls_write(connection->tls, text, length, &records) && put(connection, room, records.length);
}

bool connection_take(struct connection *connection, const uint8_t *bytes, size_t length, struct bytes *text)
{
	if (length > CONNECTION_BYTES)
		return false;
	uint8_t room[TLS_RECORD];
	struct bytes answer = {room, 0, sizeof room};
	bool is_good = tls_read(connection->tls, bytes, length, text, &answer);
	/* After a failure, the answer tells the other side the reason. */
	return put(connection, room, answer.length) && is_good;
}

bool connection_read(struct connection *connection, struct bytes *text)
{
	uint8_t room[CONNECTION_BYTES];
	ssize_t length = recv(connection->socket, room, sizeof room, MSG_DONTWAIT);
	if (length <= 0)
		return length < 0 && errno == EAGAIN;
	return connection_take(connection, room, (size_t)length, text);
}

void connection_free(struct connection *connection)
{
	tls_free(connection->tls);
	free(connection->unsent);
}
