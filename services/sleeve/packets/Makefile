# The loops that carry packets: a library that the sleeve process loads.
CC ?= cc
C_STANDARD ?= c23
# Checksums take half as long as with -O2. The other flags save the calls of small functions in other files.
CFLAGS ?= -O3 -flto -fno-semantic-interposition
STRICT := -std=$(C_STANDARD) -D_GNU_SOURCE -Wall -Wextra $(if $(WERROR),-Werror) -fPIC
SOURCES := secrets.c device.c table.c held.c waiting.c cipher.c handshake.c ip.c split.c merge.c envelope.c outgoing.c incoming.c pace.c loop.c
HEADERS := device.h table.h held.h waiting.h cipher.h handshake.h ip.h split.h merge.h envelope.h pace.h loop.h
LIBRARIES := -lcrypto -pthread

build/sleeve.so: $(SOURCES) $(HEADERS) Makefile
	@mkdir -p build
	$(CC) $(STRICT) $(CFLAGS) -shared -s -o $@.$$$$ $(SOURCES) $(LIBRARIES) && mv $@.$$$$ $@

# For tests: random input for all decoders. Memory errors and undefined behaviour end the program.
build/fuzz: fuzz.c $(SOURCES) $(HEADERS) Makefile
	@mkdir -p build
	$(CC) $(STRICT) -O1 -g -fsanitize=address,undefined -fno-sanitize-recover=all -o $@.$$$$ fuzz.c $(filter-out incoming.c outgoing.c,$(SOURCES)) $(LIBRARIES) && mv $@.$$$$ $@

build/restarts: restarts.c $(SOURCES) $(HEADERS) Makefile
	@mkdir -p build
	$(CC) $(STRICT) $(CFLAGS) -o $@.$$$$ restarts.c $(filter-out outgoing.c,$(SOURCES)) $(LIBRARIES) && mv $@.$$$$ $@
