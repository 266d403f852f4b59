/* Data messages of WireGuard (5.4.6): ChaCha20-Poly1305 with the number of the packet as the nonce. Two processes of sleeve
 * have two more types (offer.h): with a unit (unit.h), and with one packet. These use AES-256-OCB (aes.h), which is
 * faster. Their keys come from that of the session. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum message_type { MESSAGE_NONE = 0, MESSAGE_DATA = 4, MESSAGE_UNIT = 5, MESSAGE_AES = 6 };
enum { MESSAGE_HEADER = 16, MESSAGE_TAG = 16 };

/* Each thread has its own. */
struct cipher *cipher_new(void);
void cipher_free(struct cipher *cipher);

/* A cipher keeps its last key for AES, because to make it takes longer than to encrypt a packet. This erases that copy.
 * libcrypto's context for ChaCha20 keeps its last key until it gets the next one. */
void cipher_forget(struct cipher *cipher);

struct message_header {
	uint32_t type, index;
	uint64_t number;
};

/* Turns `length` bytes after the header into a message. Returns its whole length. `key`: that of the session. */
int cipher_seal(struct cipher *cipher, const uint8_t *key, struct message_header header, uint8_t *message, int length);

/* The same for a text in another place, which does not change. */
int cipher_seal_from(struct cipher *cipher, const uint8_t *key, struct message_header header, const uint8_t *text, uint8_t *message,
		     int length);

/* Decrypts a message. `text` has room for the tag, too. Returns the length of the text, or -1 if the message is forged. */
int cipher_open(struct cipher *cipher, const uint8_t *key, const uint8_t *message, int length, uint8_t *text);

/* Reads the header. Its type is MESSAGE_NONE if this is no data message. */
struct message_header message_parse(const uint8_t *message, int length);
