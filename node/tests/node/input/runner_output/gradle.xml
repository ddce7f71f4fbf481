<?xml version="1.0" encoding="UTF-8"?>
<testsuite name="shop.ShopTest" tests="3" skipped="0" failures="2" errors="0" timestamp="2027-01-01T08:19:18.399Z" time="0.356">
  <properties/>
  <testcase name="passes()" classname="shop.ShopTest" time="0.127"/>
  <testcase name="refund()" classname="shop.ShopTest" time="0.085">
    <failure message="java.lang.IllegalStateException: no refund arrived" type="java.lang.IllegalStateException">java.lang.IllegalStateException: no refund arrived
	at shop.ShopTest.refund(ShopTest.java:6)
	at java.base/java.lang.reflect.Method.invoke(Method.java:569)
	at java.base/java.util.ArrayList.forEach(ArrayList.java:1511)
	at java.base/java.util.ArrayList.forEach(ArrayList.java:1511)
Caused by: java.io.IOException: closed
	... 4 more
</failure>
  </testcase>
  <testcase name="billing()" classname="shop.ShopTest" time="0.067">
    <failure message="org.opentest4j.AssertionFailedError: an invoice is missing ==&gt; expected: &lt;3&gt; but was: &lt;2&gt;" type="org.opentest4j.AssertionFailedError">org.opentest4j.AssertionFailedError: an invoice is missing ==&gt; expected: &lt;3&gt; but was: &lt;2&gt;
	at org.junit.jupiter.api.AssertionFailureBuilder.build(AssertionFailureBuilder.java:151)
	at org.junit.jupiter.api.AssertionFailureBuilder.buildAndThrow(AssertionFailureBuilder.java:132)
	at org.junit.jupiter.api.AssertEquals.failNotEqual(AssertEquals.java:197)
	at org.junit.jupiter.api.AssertEquals.assertEquals(AssertEquals.java:150)
	at org.junit.jupiter.api.Assertions.assertEquals(Assertions.java:563)
	at shop.ShopTest.billing(ShopTest.java:5)
	at java.base/java.lang.reflect.Method.invoke(Method.java:569)
	at java.base/java.util.ArrayList.forEach(ArrayList.java:1511)
	at java.base/java.util.ArrayList.forEach(ArrayList.java:1511)
</failure>
  </testcase>
  <system-out><![CDATA[]]></system-out>
  <system-err><![CDATA[]]></system-err>
</testsuite>
