<?xml version="1.0" encoding="UTF-8"?>
<!-- Not a build: lists Prometheus's JMX exporter, which kafka-libs.sh copies. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>sizegate</groupId>
  <artifactId>exporter-libs</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <build>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
      </plugin>
    </plugins>
  </build>
  <profiles>
    <profile>
      <id>exporter</id>
      <dependencies>
        <dependency>
          <groupId>io.prometheus.jmx</groupId>
          <artifactId>jmx_prometheus_javaagent</artifactId>
          <version>1.0.1</version>
        </dependency>
      </dependencies>
    </profile>
  </profiles>
</project>
