/* Data messages of WireGuard (5.4.6): ChaCha20-Poly1305 with the number of the packet as the nonce. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum message_type { MESSAGE_NONE = 0, MESSAGE_DATA = 4 };
enum { MESSAGE_HEADER = 16, MESSAGE_TAG = 16 };

/* Each thread has its own. It keeps its last key until it gets the next one. */
struct cipher *cipher_new(void);
void cipher_free(struct cipher *cipher);

struct message_header {
	uint32_t type, index;
	uint64_t number;
};

/* Turns `length` bytes after the header into a message. Returns its whole length. `key`: that of the session. */
int cipher_seal(struct cipher *cipher, const uint8_t *key, uint32_t index, uint64_t number, uint8_t *message, int length);

/* Decrypts a message. Returns the length of the text, or -1 if the message is forged. */
int cipher_open(struct cipher *cipher, const uint8_t *key, const uint8_t *message, int length, uint8_t *text);

/* Reads the header. Its type is MESSAGE_NONE if this is no data message. */
struct message_header message_parse(const uint8_t *message, int length);
