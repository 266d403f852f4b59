#include "offer.h"

#include "aes.h"

#include <arpa/inet.h>

static bool is_loopback(const union address *address)
{
	if (address->any.sa_family == AF_INET)
		return ntohl(address->v4.sin_addr.s_addr) >> 24 == 127;
	return address->any.sa_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&address->v6.sin6_addr) &&
	       address->v6.sin6_addr.s6_addr[12] == 127;
}

uint8_t offer_for(const union address *address)
{
	/* A path over TCP begins on the loopback device. */
	return aes_is_fast() ? OFFER_AES | (is_loopback(address) ? OFFER_UNITS : 0) : 0;
}

void offer_write(uint8_t *text, int length, int padded, uint8_t offer)
{
	if (padded > length)
		text[padded - 1] = offer;
}

void offer_read(const uint8_t *text, int length, int padded, uint8_t *offer)
{
	if (padded > length)
		*offer = text[padded - 1];
}
