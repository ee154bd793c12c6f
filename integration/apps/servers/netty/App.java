// Serves only /item/NAME?MS of ../README.md. Bare Netty writes each response when its handler finishes.
import io.netty.bootstrap.ServerBootstrap;
import io.netty.buffer.Unpooled;
import io.netty.channel.*;
import io.netty.channel.nio.NioEventLoopGroup;
import io.netty.channel.socket.nio.NioServerSocketChannel;
import io.netty.handler.codec.http.*;
import java.util.concurrent.TimeUnit;

public class App extends SimpleChannelInboundHandler<FullHttpRequest> {
    @Override
    protected void channelRead0(ChannelHandlerContext context, FullHttpRequest request) {
        var target = new QueryStringDecoder(request.uri());
        var body = Unpooled.wrappedBuffer(target.path().getBytes());
        var response = new DefaultFullHttpResponse(HttpVersion.HTTP_1_1, HttpResponseStatus.OK, body);
        HttpUtil.setContentLength(response, body.readableBytes());
        // The test puts the guide's line here.
        long wait = Long.parseLong(target.rawQuery());
        context.executor().schedule(() -> context.writeAndFlush(response), wait, TimeUnit.MILLISECONDS);
    }

    public static void main(String[] arguments) {
        new ServerBootstrap().group(new NioEventLoopGroup(1)).channel(NioServerSocketChannel.class)
            .childHandler(new ChannelInitializer<Channel>() {
                @Override
                protected void initChannel(Channel channel) {
                    channel.pipeline().addLast(new HttpServerCodec(), new HttpObjectAggregator(1024), new App());
                }
            })
            .bind("127.0.0.1", 8000);
    }
}
