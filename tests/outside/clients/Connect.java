import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;

/** Like connect.c, with the resolver of Java. */
public class Connect {
    public static void main(String[] words) throws IOException {
        for (InetAddress address : InetAddress.getAllByName(words[0])) {
            String result = "connected";
            try (Socket line = new Socket()) {
                line.connect(new InetSocketAddress(address, Integer.parseInt(words[1])), 900);
            } catch (IOException failure) {
                result = "failed";
            }
            System.out.println(address.getHostAddress() + " " + result);
        }
    }
}
