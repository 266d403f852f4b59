#include "unit.h"

int unit_write(uint8_t *packet, int length, int size, const uint8_t *envelope)
{
	uint8_t *text = packet - ENVELOPE;
	int used = ENVELOPE + length, whole = (used + 2 + 15) & ~15;
	if (MESSAGE_HEADER + whole + MESSAGE_TAG > LONGEST_DATAGRAM)
		return 0;
	envelope_write(text, envelope, length);
	memset(text + used, 0, (size_t)(whole - used));
	put16(text + whole - 2, (unsigned)size);
	return whole;
}

int unit_size(const uint8_t *text, int length)
{
	return get16(text + length - 2);
}
