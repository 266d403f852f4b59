# The loop that copies datagrams between WireGuard and TCP: a library that the process for TCP paths loads.
CC ?= cc
C_STANDARD ?= c23
CFLAGS ?= -O2
STRICT := -std=$(C_STANDARD) -D_GNU_SOURCE -Wall -Wextra $(if $(WERROR),-Werror) -fPIC
SOURCES := copier.c connection.c tls.c queue.c framing.c

build/copier.so: $(SOURCES) connection.h tls.h queue.h framing.h Makefile
	@mkdir -p build
	$(CC) $(STRICT) $(CFLAGS) -shared -s -o $@.$$$$ $(SOURCES) -lssl -lcrypto -pthread && mv $@.$$$$ $@

# For tests: random input. Memory errors and undefined behaviour end the program.
build/fuzz: fuzz.c framing.c framing.h Makefile
	@mkdir -p build
	$(CC) $(STRICT) -O1 -g -fsanitize=address,undefined -fno-sanitize-recover=all -o $@.$$$$ fuzz.c framing.c && mv $@.$$$$ $@
