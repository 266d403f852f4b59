/* TLS 1.3 (RFC 8446) for the connection of a path, with the certificates of the mesh. No function here uses a socket. */
#pragma once

#include <openssl/types.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Functions add bytes behind the first `length` ones. They fail if `size` is too small. */
struct bytes {
	uint8_t *start;
	size_t length, size;
};

/* The longest text of a record. Its beginning may have come with an earlier call. */
enum { TLS_RECORD = 1 << 14 };

struct tls;

/* `authority`: the only trusted certificate. `chain`: the own key and certificate. Both are PEM. NULL: they are invalid. */
SSL_CTX *tls_context(const char *authority, const char *chain);
void tls_context_free(SSL_CTX *context);

/* `peer`: the name that the certificate of the other side must have. */
struct tls *tls_new(SSL_CTX *context, const char *peer, bool is_dialler);
void tls_free(struct tls *tls);

/* Whether the handshake is complete. */
bool tls_is_open(const struct tls *tls);

/* Takes bytes of the connection. The dialler begins with none. `answer` is for the connection, also after a failure. */
bool tls_read(struct tls *tls, const uint8_t *records, size_t length, struct bytes *text, struct bytes *answer);

/* Only after the handshake. */
bool tls_write(struct tls *tls, const uint8_t *text, size_t length, struct bytes *records);

/* Why a function has failed. NULL: none has. */
const char *tls_failure(const struct tls *tls);
