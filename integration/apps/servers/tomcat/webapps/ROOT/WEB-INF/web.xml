<web-app xmlns="https://jakarta.ee/xml/ns/jakartaee" version="6.0" metadata-complete="true">
  <absolute-ordering/>
  <servlet>
    <servlet-name>app</servlet-name>
    <servlet-class>App</servlet-class>
    <init-param><param-name>release</param-name><param-value>release-1</param-value></init-param>
  </servlet>
  <servlet>
    <servlet-name>files</servlet-name>
    <servlet-class>org.apache.catalina.servlets.DefaultServlet</servlet-class>
  </servlet>
  <servlet-mapping><servlet-name>app</servlet-name><url-pattern>/</url-pattern></servlet-mapping>
  <servlet-mapping><servlet-name>files</servlet-name><url-pattern>/static.txt</url-pattern></servlet-mapping>
</web-app>
